terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "kms_key_arn" { default = null }
variable "condition_key" { default = "dynamodb:LeadingKeys" }
variable "action" { default = "dynamodb:GetItem" }

provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 1

  endpoints {
    dynamodb = var.endpoint
    # The provider asks KMS whether a table's key is the default one, and ignores the error.
    kms = var.endpoint
  }
}

resource "aws_dynamodb_table" "orders" {
  name             = "orders"
  billing_mode     = "PAY_PER_REQUEST"
  hash_key         = "customer"
  stream_enabled   = true
  stream_view_type = "NEW_IMAGE"

  attribute {
    name = "customer"
    type = "S"
  }

  server_side_encryption {
    enabled     = true
    kms_key_arn = var.kms_key_arn
  }
}

data "aws_iam_policy_document" "orders" {
  statement {
    actions   = [var.action]
    resources = [aws_dynamodb_table.orders.arn, "${aws_dynamodb_table.orders.arn}/index/*"]

    principals {
      type        = "AWS"
      identifiers = ["arn:aws:iam::000000000000:user/ann"]
    }

    condition {
      test     = "ForAllValues:StringEquals"
      variable = var.condition_key
      values   = ["&{aws:username}"]
    }
  }
}

resource "aws_dynamodb_resource_policy" "table" {
  resource_arn = aws_dynamodb_table.orders.arn
  policy       = data.aws_iam_policy_document.orders.json
}

resource "aws_dynamodb_resource_policy" "stream" {
  resource_arn = aws_dynamodb_table.orders.stream_arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Deny"
      Principal = "*"
      Action    = "dynamodb:GetRecords"
      Resource  = aws_dynamodb_table.orders.stream_arn
    }]
  })
}
