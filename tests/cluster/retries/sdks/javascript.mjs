// Version 2 or 3 of the SDK for JavaScript, with its default retries.
const [version, endpoint, Statement, count] = process.argv.slice(2);
const options = { endpoint, region: process.env.AWS_DEFAULT_REGION };

let execute;
if (version === "v2") {
  const { default: DynamoDB } = await import("aws-sdk/clients/dynamodb.js");
  const dynamodb = new DynamoDB(options);
  execute = () => dynamodb.executeStatement({ Statement }).promise();
} else {
  const { DynamoDB } = await import("@aws-sdk/client-dynamodb");
  const dynamodb = new DynamoDB(options);
  execute = () => dynamodb.executeStatement({ Statement });
}
for (let call = 0; call < Number(count); call++) {
  await execute();
}
