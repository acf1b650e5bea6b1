// Forked workers of the SDK for C++. conda-forge has no client for DynamoDB, so this declares one operation on the SDK's core.
#include <aws/core/AmazonSerializableWebServiceRequest.h>
#include <aws/core/Aws.h>
#include <aws/core/auth/AWSAuthSigner.h>
#include <aws/core/client/AWSErrorMarshaller.h>
#include <aws/core/client/AWSJsonClient.h>
#include <aws/core/client/ClientConfiguration.h>
#include <aws/core/utils/json/JsonSerializer.h>
#include <sys/wait.h>
#include <unistd.h>

#include <iostream>

constexpr int WORKERS = 4;

struct ExecuteStatement : Aws::AmazonSerializableWebServiceRequest {
    Aws::String statement;

    const char* GetServiceRequestName() const override { return "ExecuteStatement"; }

    Aws::String SerializePayload() const override {
        return Aws::Utils::Json::JsonValue().WithString("Statement", statement).View().WriteCompact();
    }

    Aws::Http::HeaderValueCollection GetHeaders() const override {
        return {{"content-type", "application/x-amz-json-1.0"}, {"x-amz-target", "DynamoDB_20120810.ExecuteStatement"}};
    }
};

struct Client : Aws::Client::AWSJsonClient {
    using AWSJsonClient::AWSJsonClient;
    using AWSJsonClient::MakeRequest;
};

bool execute(const char* endpoint, const ExecuteStatement& request, int count) {
    Aws::Client::ClientConfigurationInitValues initial;
    initial.shouldDisableIMDS = true;
    Client client(Aws::Client::ClientConfiguration(initial), std::make_shared<Aws::Client::AWSNullSigner>(),
                  std::make_shared<Aws::Client::JsonErrorMarshaller>());
    for (int call = 0; call < count; call++) {
        auto outcome = client.MakeRequest(Aws::Http::URI(endpoint), request, Aws::Http::HttpMethod::HTTP_POST,
                                          Aws::Auth::NULL_SIGNER);
        if (!outcome.IsSuccess()) {
            std::cerr << outcome.GetError() << std::endl;
            return false;
        }
    }
    return true;
}

int main(int, char** arguments) {
    Aws::InitAPI(Aws::SDKOptions());
    ExecuteStatement request;
    request.statement = arguments[2];
    const int count = std::stoi(arguments[3]);
    const int per_worker = (count - 1) / WORKERS;
    // The parent's calls seed the generator that the workers inherit.
    bool succeeded = execute(arguments[1], request, count - WORKERS * per_worker);
    for (int worker = 0; worker < WORKERS; worker++) {
        if (fork() == 0) {
            _exit(!execute(arguments[1], request, per_worker));
        }
    }
    for (int status; wait(&status) > 0;) {
        succeeded &= status == 0;
    }
    _exit(!succeeded);
}
