//! Fields that a secret does not have: a template may test for them, but not print them.
//!
//! Go offers only two modes: any use is an error, or `<no value>` is printed where a password should be. Here an absent
//! field is an empty map that is recognised by its address, so `if`, `with`, `range` and `or` treat it as false, even
//! through a variable. Calls are inserted into the parsed template that create these maps, and that reject them before
//! they are printed or passed to a function.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::parse::{CommandNode, Expr, PipeNode, Pos};
use gotmpl::{FuncMap, TemplateError, Value};
use parking_lot::Mutex;

use super::plain::{FuncResult, exec_error, one};

/// The inserted functions. Their names contain a dot, so no template can call them.
const FIELD: &str = "absent.field";
const REFUSE: &str = "absent.refuse";
const AS_NIL: &str = "absent.nil";

/// Functions that choose among their arguments or pass them on unchanged, and so may receive an absent field.
const SELECTORS: &str =
    "and or not sprig_default sprig_coalesce sprig_ternary scratch.Set scratch.SetX executeTemplate";
/// Functions that return true or false. They receive an absent field as `nil`.
const PREDICATES: &str = "eq ne in contains containsAll containsAny containsNone containsNotAll sprig_empty sprig_all sprig_any \
    sprig_kindIs";

type Fields = Arc<BTreeMap<Arc<str>, Value>>;

/// The placeholders for the absent fields of one rendering, by name.
#[derive(Default)]
struct Absent(Mutex<BTreeMap<String, Fields>>);

impl Absent {
    /// Returns the name of the absent field, if `value` is a placeholder.
    fn placeholder_name(&self, value: &Value) -> Option<String> {
        let Value::Map(fields) = value else { return None };
        self.0.lock().iter().find(|(_, absent)| Arc::ptr_eq(absent, fields)).map(|(name, _)| name.clone())
    }

    /// Looks up a chain of fields, given as `VALUE NAME...`. A field that a map lacks yields a placeholder.
    fn field(&self, args: &[Value]) -> FuncResult {
        let (first, names) = args.split_first().ok_or_else(|| exec_error("a value is needed"))?;
        let mut value = first.clone();
        for name in names.iter().filter_map(Value::as_str) {
            value = match value.field(name) {
                Some(found) => found.clone(),
                None if matches!(value, Value::Nil) || self.placeholder_name(&value).is_some() => break,
                None if matches!(value, Value::Map(_)) => {
                    Value::Map(Arc::clone(self.0.lock().entry(name.to_owned()).or_default()))
                }
                None => {
                    return Err(exec_error("the template asks for a field of a value that has no fields"));
                }
            };
        }
        Ok(value)
    }

    /// Returns its argument, or fails if the argument is a placeholder.
    fn refuse(&self, args: &[Value]) -> FuncResult {
        let value = one(args)?;
        self.placeholder_name(value)
            .map_or_else(|| Ok(value.clone()), |key| Err(TemplateError::MissingKey { key }))
    }

    /// Returns its argument, or `nil` if the argument is a placeholder.
    fn as_nil(&self, args: &[Value]) -> FuncResult {
        let value = one(args)?;
        Ok(if self.placeholder_name(value).is_some() { Value::Nil } else { value.clone() })
    }
}

/// Adds the functions that [`add_calls`] names, for one rendering.
pub fn add_functions(functions: &mut FuncMap) {
    type Method = fn(&Absent, &[Value]) -> FuncResult;
    let absent = Arc::new(Absent::default());
    let methods: [(&str, Method); 3] =
        [(FIELD, Absent::field), (REFUSE, Absent::refuse), (AS_NIL, Absent::as_nil)];
    for (name, method) in methods {
        let absent = Arc::clone(&absent);
        functions.insert(name.to_owned(), Arc::new(move |args| method(&absent, args)));
    }
}

/// Inserts two kinds of calls into a pipeline. One creates placeholders for absent fields. The other checks
/// arguments and printed values for such placeholders.
pub fn add_calls(pipe: &mut PipeNode, is_printed: bool) {
    for mut command in std::mem::take(&mut pipe.commands) {
        command.args.iter_mut().for_each(look_up_fields);
        if let Some(guard) = command.args.first().and_then(argument_guard) {
            for argument in &mut command.args[1..] {
                *argument = into_expression(call(command.pos, guard, [argument.clone()]));
            }
            // The value that is piped in is an argument too.
            if !pipe.commands.is_empty() {
                pipe.commands.push(call(command.pos, guard, []));
            }
        }
        pipe.commands.push(command);
    }
    if is_printed {
        pipe.commands.push(call(pipe.pos, REFUSE, []));
    }
}

/// Returns the function that the arguments of a call to `function` must pass through, if any.
fn argument_guard(function: &Expr) -> Option<&'static str> {
    let Expr::Identifier(_, name) = function else { return None };
    let is_among = |names: &str| names.split(' ').any(|known| known == name.as_str());
    if is_among(SELECTORS) {
        None
    } else if is_among(PREDICATES) {
        Some(AS_NIL)
    } else {
        Some(REFUSE)
    }
}

/// Rewrites a field access into a call of the function `FIELD`.
fn look_up_fields(expression: &mut Expr) {
    let at = expression.pos();
    let (first, names) = match &*expression {
        Expr::Field(_, names) => (Expr::Dot(at), names),
        Expr::Variable(_, name, names) if !names.is_empty() => {
            (Expr::Variable(at, name.clone(), Vec::new()), names)
        }
        Expr::Chain(_, inner, names) => ((**inner).clone(), names),
        _ => return,
    };

    let names = names.iter().map(|name| Expr::String(at, name.as_str().into()));
    *expression = into_expression(call(at, FIELD, std::iter::once(first).chain(names)));
}

fn call(pos: Pos, function: &str, arguments: impl IntoIterator<Item = Expr>) -> CommandNode {
    CommandNode {
        pos,
        args: std::iter::once(Expr::Identifier(pos, function.into())).chain(arguments).collect(),
    }
}

fn into_expression(command: CommandNode) -> Expr {
    let pos = command.pos;
    Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands: vec![command], is_assign: false })
}
