# Evenkeel as a stand-in for DynamoDB; see docs/dev.md#containers-and-ci.
services:
  evenkeel:
    image: evenkeel
    pull_policy: never
    command: dev --listen 0.0.0.0 --ephemeral
    # Tables and items that exist before the service is healthy:
    # volumes: ["./seed:/seed:ro"]
    ports:
      - "127.0.0.1:8000:8000"
  # Replace this service with your application or its tests.
  app:
    image: amazon/aws-cli
    command: dynamodb list-tables
    environment:
      AWS_ENDPOINT_URL_DYNAMODB: http://evenkeel:8000
      AWS_ACCESS_KEY_ID: test
      AWS_SECRET_ACCESS_KEY: test
      AWS_DEFAULT_REGION: us-east-1
    depends_on:
      evenkeel:
        condition: service_healthy
