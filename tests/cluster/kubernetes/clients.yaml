# Two applications: one with an access key, and one with only a service account token.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: reader}}
  - apiVersion: v1
    kind: Pod
    metadata: {name: writer}
    spec: &spec
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
      volumes:
        - name: app
          projected:
            sources:
              - configMap: {name: app}
              - configMap: {name: db-ca}
              - serviceAccountToken: {audience: evenkeel, path: token}
      containers:
        - &container
          name: app
          image: localhost/client:latest
          imagePullPolicy: Never
          command: [python3, /app/app.py, load]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: app, mountPath: /app}]
          envFrom: [{secretRef: {name: app-key}}]
          env:
            - &endpoint {name: AWS_ENDPOINT_URL_DYNAMODB, value: "https://db.default.svc:8000"}
            - &ca {name: AWS_CA_BUNDLE, value: /app/ca.crt}
            - &region {name: AWS_DEFAULT_REGION, value: us-east-1}
            - &metadata {name: AWS_EC2_METADATA_DISABLED, value: "true"}
  - apiVersion: v1
    kind: Pod
    metadata: {name: reader}
    spec:
      <<: *spec
      serviceAccountName: reader
      containers:
        - <<: *container
          command: [sleep, infinity]
          envFrom: []
          env:
            - *endpoint
            - *ca
            - *region
            - *metadata
            - {name: AWS_ENDPOINT_URL_STS, value: "https://db.default.svc:8000"}
            - {name: AWS_ROLE_ARN, value: "arn:aws:iam::000000000000:role/reader"}
            - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /app/token}
