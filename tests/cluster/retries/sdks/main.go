// Version 2 of the SDK for Go, with its default retries.
package main

import (
	"context"
	"log"
	"os"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
)

func main() {
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	client := dynamodb.New(dynamodb.Options{
		Region:           os.Getenv("AWS_DEFAULT_REGION"),
		Credentials:      aws.AnonymousCredentials{},
		EndpointResolver: dynamodb.EndpointResolverFromURL(os.Args[1]),
	})
	input := &dynamodb.ExecuteStatementInput{Statement: &os.Args[2]}
	for call := 0; call < count; call++ {
		if _, err := client.ExecuteStatement(context.Background(), input); err != nil {
			log.Fatal(err)
		}
	}
}
