//! Cases written from the documentation of CloudFormation and the Serverless Framework.

use super::super::formats::yaml_options;
use super::*;

const TEMPLATE: &str = "
service: shop
provider: {name: aws}
params: {default: {size: small}, prod: {size: large}}
custom:
  stage: ${opt:stage, self:provider.stage}
  names: {dev: trial, prod: live}
  list: [one, {two: 2}]
  alias: ${self:custom.names}
  secret: ${ssm:/shop/name}
  included: ${file(custom.yml)}
  cycle: ${self:custom.cycle}-
resources:
  Parameters:
    Stage: {Type: String, Default: dev}
    Open: {Type: String}
    Stored: {Type: 'AWS::SSM::Parameter::Value<String>', Default: /path}
    Keys: {Type: CommaDelimitedList, Default: 'a, b'}
  Mappings: {Units: {dev: {Read: 1}, prod: {Read: 50}}}
  Conditions:
    IsProd: !Equals [!Ref Stage, prod]
    IsDev: !Not [!Condition IsProd]
    IsOpen: !Equals [!Ref Open, x]
    Loop: !Not [!Condition Loop]
  Resources:
    Carts: {Type: 'AWS::DynamoDB::Table', Properties: {TableName: !Sub 'carts-${Stage}'}}
    Queue: {Type: 'AWS::SQS::Queue'}
";

/// An expression, a `--parameter`, and the result; `?` if there is none.
const CASES: &[(&str, &str, &str)] = &[
    ("!Ref Stage", "", "dev"),
    ("!Ref Stage", "Stage=prod", "prod"),
    ("!Ref Open", "", "?"),
    ("!Ref Stored", "", "?"),
    ("!Ref Stored", "Stored=x", "x"),
    ("!Ref Keys", "", "[a, b]"),
    ("!Ref Carts", "", "carts-dev"),
    ("!Ref Queue", "", "?"),
    ("!GetAtt Carts.Arn", "", "'arn:aws:dynamodb:eu-west-1:000000000000:table/carts-dev'"),
    ("!Sub carts-${Stage}", "", "carts-dev"),
    ("!Sub ${AWS::Partition}-${AWS::Region}-${AWS::AccountId}", "", "aws-eu-west-1-000000000000"),
    ("!Ref 'AWS::Region'", "region=ap-south-1", "ap-south-1"),
    ("!Sub ${AWS::StackName}-carts", "", "shop-dev-carts"),
    ("!Sub ${AWS::StackName}-carts", "AWS::StackName=shop", "shop-carts"),
    ("!Sub ['${a}-${Stage}', {a: !Ref Stage, Stage: own}]", "", "dev-own"),
    ("!Sub ${self:service}-${Stage}", "", "shop-dev"),
    ("{'Fn::Join': ['-', [a, {Ref: Stage}, 7, !Ref 'AWS::NoValue']]}", "", "a-dev-7"),
    ("!Join ['+', !Ref Keys]", "", "a+b"),
    ("!Join ['-', [a, !ImportValue b]]", "", "?"),
    ("!Select [1, !Split ['/', a/b]]", "", "b"),
    ("!Select [2, !Split ['/', a/b]]", "", "?"),
    ("!FindInMap [Units, !Ref Stage, Read]", "Stage=prod", "50"),
    ("!FindInMap [Units, test, Read]", "", "?"),
    ("!FindInMap [Units, test, Read, {DefaultValue: 3}]", "", "3"),
    ("!FindInMap [Units, !Ref Open, Read, {DefaultValue: 3}]", "", "?"),
    ("!If [IsDev, a, !Ref Open]", "", "a"),
    ("!If [IsDev, a, b]", "Stage=prod", "b"),
    ("!If [IsOpen, a, b]", "", "?"),
    ("!If [Loop, a, b]", "", "?"),
    ("{a: [x, !If [IsProd, y, !Ref 'AWS::NoValue']], b: !Ref 'AWS::NoValue'}", "", "{a: [x]}"),
    ("!Equals [1, '1']", "", "true"),
    ("!Equals ['True', true]", "", "true"),
    ("!Equals [a, A]", "", "false"),
    ("!Equals ['${self:custom.secret}', a]", "", "?"),
    ("!And [!Condition IsOpen, !Condition IsProd]", "", "false"),
    ("!And [!Condition IsOpen, !Condition IsDev]", "", "?"),
    ("!Or [!Condition IsOpen, !Condition IsDev]", "", "true"),
    ("!Or [!Condition IsProd, !Condition IsProd]", "", "false"),
    ("${self:service}-orders-${opt:stage, self:provider.stage}", "", "shop-orders-dev"),
    ("${self:service.name}-${sls:stage}-${aws:region}", "stage=prod", "shop-prod-eu-west-1"),
    ("${self:custom.names.${self:custom.stage}}", "stage=prod", "live"),
    ("${self:custom.names.test, self:custom.alias.dev}", "", "trial"),
    ("${self:custom.none, '${self:service}, }'}", "", "'shop, }'"),
    ("${self:custom.none, ${self:service}}", "", "shop"),
    ("${self:custom.list.1}", "", "{two: 2}"),
    ("${env:UNITS, 5}", "", "'5'"),
    ("${env:TABLE, \"orders\"}", "TABLE=mine", "mine"),
    ("${opt:stage}", "", "?"),
    ("${param:size}", "", "small"),
    ("${param:size}", "stage=prod", "large"),
    ("${ssm:/shop/name, 'guess'}", "", "?"),
    ("${self:custom.secret}", "ssm:/shop/name=x", "x"),
    ("${self:custom.included.name, 'guess'}", "", "?"),
    ("${self:custom.cycle}", "", "?"),
    ("${self:service", "", "?"),
];

fn parse(text: &str) -> Value {
    serde_saphyr::from_str_with_options(text, yaml_options()).unwrap()
}

#[test]
fn what_follows_from_the_file_is_computed_and_nothing_else() {
    let root = parse(TEMPLATE);
    for (expression, parameter, expected) in CASES {
        let parameters = super::super::parse_parameter(parameter).into_iter().collect();
        let options = SeedOptions { parameters, region: "eu-west-1".to_owned(), ..SeedOptions::default() };
        let result = Some(Evaluator::new(&root, &options).evaluate(&parse(expression)));
        let expected = (*expected != "?").then(|| parse(expected));
        assert_eq!(result.filter(|value| !is_function(value)), expected, "{expression} with {parameter:?}");
    }
}

#[test]
fn only_the_framework_says_where_a_template_is_deployed() {
    let options = SeedOptions { region: "us-east-1".to_owned(), ..SeedOptions::default() };
    for (template, region, has_stack) in [
        ("{service: shop, provider: {region: eu-west-1}}", "eu-west-1", true),
        ("{Resources: {}}", "us-east-1", false),
    ] {
        let root = parse(template);
        let evaluate = |name| Evaluator::new(&root, &options).evaluate(&serde_json::json!({ "Ref": name }));
        assert_eq!(evaluate("AWS::Region"), region);
        assert_eq!(evaluate("AWS::StackName").is_string(), has_stack);
    }
}

#[test]
fn the_variables_of_a_policy_are_left_to_it() {
    let (root, options) = (parse(TEMPLATE), SeedOptions::default());
    for expression in [
        "!Sub ${Stage}/${!aws:username}",
        "!Join ['/', [dev, '${aws:username}']]",
        "${sls:stage}/${aws:username}",
    ] {
        assert_eq!(Evaluator::new(&root, &options).evaluate(&parse(expression)), "dev/${aws:username}");
    }
}

#[test]
fn references_that_multiply_end_at_the_budget() {
    let levels: String = (0..40)
        .map(|level| format!("  a{}: ${{self:custom.a{level}}}${{self:custom.a{level}}}\n", level + 1))
        .collect();
    let root = parse(&format!("service: a\nprovider: {{}}\ncustom:\n  a0: {}\n{levels}", "x".repeat(50_000)));
    let options = SeedOptions::default();
    let mut evaluator = Evaluator::new(&root, &options);
    assert!(is_function(&evaluator.evaluate(&"${self:custom.a40}".into())) && evaluator.is_exhausted());
}
