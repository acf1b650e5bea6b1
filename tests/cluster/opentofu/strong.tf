terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }

provider "aws" {
  region                      = "us-east-1"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 1

  endpoints {
    dynamodb = var.endpoint
    kms      = var.endpoint
  }
}

resource "aws_dynamodb_table" "strong" {
  for_each = {
    orders    = { replicas = ["eu-west-1", "ap-south-1"], witnesses = [] }
    witnessed = { replicas = ["eu-west-1"], witnesses = ["ap-south-1"] }
  }

  name         = each.key
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "customer"
  tags         = { team = "shop" }

  attribute {
    name = "customer"
    type = "S"
  }

  ttl {
    attribute_name = "expires"
    enabled        = true
  }

  # The replicas decline it, which must not disable it here.
  point_in_time_recovery {
    enabled = true
  }

  dynamic "replica" {
    for_each = each.value.replicas
    content {
      region_name      = replica.value
      consistency_mode = "STRONG"
    }
  }

  dynamic "global_table_witness" {
    for_each = each.value.witnesses
    content {
      region_name = global_table_witness.value
    }
  }
}
