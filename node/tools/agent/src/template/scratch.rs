//! `scratch`: values that a template keeps while it is rendered, as in `{{ scratch.Set "a" 1 }}{{ scratch.Get "a" }}`.
//!
//! In Go these are methods, which the template library does not have. So each is a function with a dot in its name, and calls are
//! renamed in the parsed template.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::parse::{Expr, PipeNode};
use gotmpl::{FuncMap, Value};
use parking_lot::Mutex;

use super::plain::{FuncResult, exec_error, one, text};

const NAME: &str = "scratch";

type Values = BTreeMap<Arc<str>, Value>;
type Method = fn(&mut Values, &[Value]) -> FuncResult;

const METHODS: [(&str, Method); 7] = [
    ("Key", |values, args| Ok(Value::Bool(values.contains_key(&key(one(args)?))))),
    ("Get", |values, args| Ok(values.get(&key(one(args)?)).cloned().unwrap_or(Value::Nil))),
    ("Set", |values, args| set(values, args, true)),
    ("SetX", |values, args| set(values, args, false)),
    ("MapSet", |values, args| set_in_map(values, args, true)),
    ("MapSetX", |values, args| set_in_map(values, args, false)),
    ("MapValues", |values, args| match values.get(&key(one(args)?)) {
        Some(Value::Map(fields)) => Ok(Value::List(fields.values().cloned().collect())),
        _ => Ok(Value::List(Arc::default())),
    }),
];

/// Adds the methods, for one rendering.
pub fn add_methods(functions: &mut FuncMap) {
    let values = Arc::new(Mutex::new(Values::new()));
    for (name, method) in METHODS {
        let values = Arc::clone(&values);
        functions.insert(format!("{NAME}.{name}"), Arc::new(move |args| method(&mut values.lock(), args)));
    }
}

fn key(value: &Value) -> Arc<str> {
    value.to_string().into()
}

/// Stores `NAME VALUE`. An existing value is overwritten only if `replaces` is set.
fn set(values: &mut Values, args: &[Value], replaces: bool) -> FuncResult {
    let [name, value] = args else { return Err(exec_error("a name and a value are needed")) };
    let name = key(name);
    if replaces || !values.contains_key(&name) {
        values.insert(name, value.clone());
    }
    Ok(text(""))
}

fn set_in_map(values: &mut Values, args: &[Value], replaces: bool) -> FuncResult {
    let (name, rest) = args.split_first().ok_or_else(|| exec_error("the name of a map is needed"))?;
    let Value::Map(fields) = values.entry(key(name)).or_insert_with(|| Value::Map(Arc::default())) else {
        return Err(exec_error("the scratch value of that name is not a map"));
    };
    set(Arc::make_mut(fields), rest, replaces)
}

/// Rewrites `scratch.Method` to a call of the function with that name.
pub fn rename_calls(pipe: &mut PipeNode, _is_printed: bool) {
    pipe.commands.iter_mut().flat_map(|command| &mut command.args).for_each(rename);
}

fn rename(expression: &mut Expr) {
    if let Expr::Chain(at, inner, fields) = expression
        && let (Expr::Identifier(_, name), [method]) = (&**inner, &fields[..])
        && name == NAME
    {
        *expression = Expr::Identifier(*at, format!("{NAME}.{method}").into());
    }
}
