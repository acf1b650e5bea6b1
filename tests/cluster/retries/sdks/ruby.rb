# The core of the SDK for Ruby, in a retry mode. Debian has no client for DynamoDB, so this declares one operation.
require "aws-sdk-core"
%w[invocation_id protocols/json_rpc retry_errors user_agent].each { |name| require "aws-sdk-core/plugins/#{name}" }

mode, id, endpoint, statement, count = ARGV

shapes = Seahorse::Model::Shapes
input = shapes::StructureShape.new(name: "Input")
text = shapes::StringShape.new(name: "Statement")
input.add_member(:statement, shapes::ShapeRef.new(shape: text, location_name: "Statement"))
input.struct_class = Struct.new(:statement)
output = shapes::StructureShape.new(name: "Output", struct_class: Aws::EmptyStructure)

operation = Seahorse::Model::Operation.new
operation.name = "ExecuteStatement"
operation.input = shapes::ShapeRef.new(shape: input)
operation.output = shapes::ShapeRef.new(shape: output)

api = Seahorse::Model::Api.new
api.metadata = { "jsonVersion" => "1.0", "protocol" => "json", "targetPrefix" => "DynamoDB_20120810" }
api.add_operation(:execute_statement, operation)

module Aws
  module DynamoDB
    module Errors
      extend Aws::Errors::DynamicErrors
    end

    class Client < Seahorse::Client::Base
      add_plugin Seahorse::Client::Plugins::ContentLength
      add_plugin Aws::Plugins::UserAgent
      add_plugin Aws::Plugins::RetryErrors
      add_plugin Aws::Plugins::Protocols::JsonRpc

      def self.errors_module = Errors
    end
  end
end

Aws::DynamoDB::Client.set_api(api)
# The clients for DynamoDB have this plugin from core 3.193 on.
Aws::DynamoDB::Client.add_plugin(Aws::Plugins::InvocationId) if id == "id"
client = Aws::DynamoDB::Client.new(
  endpoint: endpoint, retry_mode: mode, max_attempts: 3, adaptive_retry_wait_to_fill: true, correct_clock_skew: false
)
Integer(count).times { client.build_request(:execute_statement, statement: statement).send_request }
