//! The `Condition` of a statement: operators, each with keys and the values that they are compared with.

use std::net::IpAddr;

use conclave_kernel::fields;
use ipnet::IpNet;
use serde_json::Value;

use super::key::{Key, Type, quote_if_name};
use super::principal::Principal;
use super::text::{ArnPattern, Lookup, Text};
use super::truth::Truth;

/// One operator with one key.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Condition {
    key: Key,
    operator: Operator,
    /// The values to compare with. One match is enough.
    operands: Vec<Operand>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Operator {
    test: Test,
    is_negated: bool,
    if_exists: bool,
    qualifier: Option<Qualifier>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Qualifier {
    ForAllValues,
    ForAnyValue,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Test {
    Equals,
    EqualsInAnyCase,
    Like,
    Arn,
    Bool,
    Null,
    Number(Relation),
    Date(Relation),
    Address,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, Clone, PartialEq)]
enum Operand {
    Text(Text),
    Arn(ArnPattern),
    Bool(bool),
    /// A number, or a date in Unix milliseconds.
    Number(i64),
    Network(IpNet),
}

pub(super) fn parse(block: &Value) -> Result<Vec<Condition>, String> {
    const SHAPE: &str = "Condition must be written as {\"OPERATOR\": {\"KEY\": \"VALUE\"}}";
    let mut conditions = Vec::new();
    for (name, keys) in block.as_object().ok_or(SHAPE)? {
        let operator = Operator::parse(name)
            .ok_or_else(|| format!("the operator{} is not supported", quote_if_name(name)))?;
        for (key_name, values) in keys.as_object().filter(|keys| !keys.is_empty()).ok_or(SHAPE)? {
            let shown = quote_if_name(key_name);
            let key =
                Key::parse(key_name).ok_or_else(|| format!("the condition key{shown} is not supported"))?;
            if !operator.test.compares(&key) {
                return Err(format!("{name} cannot compare the condition key{shown}"));
            }

            let values = values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice);
            let operands = values.iter().map(|value| operator.test.operand(value));
            let operands =
                operands.collect::<Result<Vec<_>, _>>().map_err(|why| format!("{name}{shown}: {why}"))?;
            if operands.is_empty() {
                return Err(format!("{name}{shown} has no value"));
            }
            conditions.push(Condition { key, operator, operands });
        }
    }
    Ok(conditions)
}

impl Operator {
    fn parse(name: &str) -> Option<Self> {
        let (qualifier, name) = match name.split_once(':') {
            None => (None, name),
            Some(("ForAllValues", name)) => (Some(Qualifier::ForAllValues), name),
            Some(("ForAnyValue", name)) => (Some(Qualifier::ForAnyValue), name),
            Some(_) => return None,
        };
        let (name, if_exists) = name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let is_negated = name.contains("Not");
        let test = match name {
            "StringEquals" | "StringNotEquals" => Test::Equals,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Test::EqualsInAnyCase,
            "StringLike" | "StringNotLike" => Test::Like,
            "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike" => Test::Arn,
            "IpAddress" | "NotIpAddress" => Test::Address,
            "Bool" => Test::Bool,
            "Null" if qualifier.is_none() && !if_exists => Test::Null,
            _ => match name.strip_prefix("Numeric") {
                Some(relation) => Test::Number(Relation::parse(relation)?),
                None => Test::Date(Relation::parse(name.strip_prefix("Date")?)?),
            },
        };
        Some(Self { test, is_negated, if_exists, qualifier })
    }
}

impl Relation {
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "Equals" | "NotEquals" => Self::Equal,
            "LessThan" => Self::Less,
            "LessThanEquals" => Self::LessOrEqual,
            "GreaterThan" => Self::Greater,
            "GreaterThanEquals" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    fn holds(self, value: i64, bound: i64) -> bool {
        match self {
            Self::Equal => value == bound,
            Self::Less => value < bound,
            Self::LessOrEqual => value <= bound,
            Self::Greater => value > bound,
            Self::GreaterOrEqual => value >= bound,
        }
    }
}

impl Test {
    fn compares(self, key: &Key) -> bool {
        match (self, key.value_type()) {
            (Self::Equals | Self::EqualsInAnyCase | Self::Like, found) => {
                !matches!(found, Type::Date | Type::Address)
            }
            (Self::Date(_), found) => found == Type::Date || *key == Key::EpochTime,
            (Self::Null, _)
            | (Self::Arn, Type::Arn)
            | (Self::Bool, Type::Bool)
            | (Self::Number(_), Type::Number)
            | (Self::Address, Type::Address) => true,
            _ => false,
        }
    }

    fn operand(self, value: &Value) -> Result<Operand, String> {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            _ => return Err("a value must be a string, a number, true or false".to_owned()),
        };
        Ok(match self {
            Self::Equals | Self::EqualsInAnyCase => Operand::Text(Text::parse(&text, false)?),
            Self::Like => Operand::Text(Text::parse(&text, true)?),
            Self::Arn => Operand::Arn(ArnPattern::parse(&text)?),
            Self::Bool | Self::Null => {
                Operand::Bool(text.to_lowercase().parse().map_err(|_| "write true or false")?)
            }
            Self::Number(_) => Operand::Number(text.parse().map_err(|_| "write a whole number")?),
            Self::Date(_) => {
                Operand::Number(moment_ms(&text).ok_or("write a time, such as 2030-01-02T15:04:05Z")?)
            }
            Self::Address => {
                let network = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
                Operand::Network(network.ok_or("write an address or a network, such as 10.0.0.0/8")?)
            }
        })
    }
}

/// Parses a day, a time in RFC 3339, or seconds since 1970, into Unix milliseconds.
fn moment_ms(text: &str) -> Option<i64> {
    let read = |text: String| fields::moment_ms_of(&Value::String(text));
    read(text.to_owned()).or_else(|| read(format!("{text}T00:00:00Z")))?.try_into().ok()
}

impl Condition {
    /// Evaluates the condition. The result is `Maybe` if it depends on facts that are not known.
    pub(super) fn holds(&self, lookup: Lookup<'_>) -> Truth {
        let Operator { test, is_negated, if_exists, qualifier } = self.operator;
        let Some(values) = lookup(&self.key) else { return Truth::Maybe };
        if test == Test::Null {
            return self.operands.contains(&Operand::Bool(values.is_empty())).into();
        }

        // The key is absent. Then `IfExists`, `ForAllValues`, and a negated operator without a qualifier
        // hold.
        if values.is_empty() {
            let holds = qualifier.map_or(is_negated, |qualifier| qualifier == Qualifier::ForAllValues);
            return (holds || if_exists).into();
        }

        let each = values.iter().map(|(value, is_real)| {
            let fits = Truth::any(self.operands.iter().map(|operand| operand.fits(test, value, lookup)));
            fits.min(*is_real).negated_if(is_negated)
        });

        // `ForAllValues` and `ForAnyValue` apply only to keys whose value is a set. If another key has several
        // values, they are alternative names of one thing.
        let qualifier = if self.key.is_set() { qualifier } else { None };
        match qualifier {
            Some(Qualifier::ForAllValues) => Truth::all(each),
            None if is_negated => Truth::all(each),
            Some(Qualifier::ForAnyValue) | None => Truth::any(each),
        }
    }

    /// Returns the principals that the condition spells out. For a user name, the account is empty.
    pub(super) fn principals(&self) -> impl Iterator<Item = Principal> {
        self.operands.iter().filter_map(|operand| match (&self.key, operand) {
            (Key::PrincipalArn, Operand::Arn(arn)) => Principal::parse(&arn.written),
            (Key::PrincipalArn, Operand::Text(text)) => Principal::parse(text.literal()?),
            (Key::UserName, Operand::Text(text)) => {
                Some(Principal::Named { account: String::new(), name: format!("user/{}", text.literal()?) })
            }
            _ => None,
        })
    }

    /// Whether the condition is met only by callers of accounts other than `own`.
    pub(super) fn excludes_account(&self, own: &str) -> bool {
        let is_foreign = |principal: &Principal| match principal {
            Principal::Named { account, .. } => !account.is_empty() && account != own,
            Principal::Everybody | Principal::Account(_) => false,
        };
        !self.operator.is_negated && self.principals().filter(is_foreign).count() == self.operands.len()
    }

    pub(super) fn is_negated(&self) -> bool {
        self.operator.is_negated
    }

    /// Whether the condition holds only for callers that it names, so that a statement for everybody is not
    /// public.
    pub(super) fn narrows_callers(&self) -> bool {
        let Operator { test, is_negated, if_exists, qualifier } = self.operator;
        let is_fixed = |operand: &Operand| match operand {
            Operand::Text(text) => text.literal().is_some(),
            Operand::Arn(arn) => {
                arn.fields.as_ref().is_some_and(|fields| fields.iter().all(|field| field.literal().is_some()))
            }
            // AWS counts wider networks than these as public.
            Operand::Network(IpNet::V4(network)) => network.prefix_len() >= 8,
            Operand::Network(IpNet::V6(network)) => network.prefix_len() >= 32,
            Operand::Bool(_) | Operand::Number(_) => false,
        };

        // Every token has the same account, so a condition on the account narrows nothing.
        let is_about_caller =
            matches!(self.key, Key::PrincipalArn | Key::UserName | Key::UserId | Key::SourceIp);
        let may_hold_for_others =
            test == Test::Null || is_negated || if_exists || qualifier == Some(Qualifier::ForAllValues);
        is_about_caller && !may_hold_for_others && self.operands.iter().all(is_fixed)
    }
}

impl Operand {
    fn fits(&self, test: Test, value: &str, lookup: Lookup<'_>) -> Truth {
        let fits = match (self, test) {
            (Self::Text(text), Test::EqualsInAnyCase) => return text.matches_in_any_case(value, lookup),
            (Self::Text(text), _) => return text.matches(value, lookup),
            (Self::Arn(arn), _) => return arn.matches(Some(value), lookup),
            (Self::Bool(expected), _) => value.parse().ok().map(|value: bool| value == *expected),
            (Self::Network(network), _) => {
                value.parse().ok().map(|address: IpAddr| network.contains(&address))
            }
            (Self::Number(bound), Test::Number(relation)) => {
                value.parse().ok().map(|value: i64| relation.holds(value, *bound))
            }
            (Self::Number(bound), Test::Date(relation)) => {
                moment_ms(value).map(|value| relation.holds(value, *bound))
            }
            (Self::Number(_), _) => None,
        };
        fits.map_or(Truth::Maybe, Truth::from)
    }
}
