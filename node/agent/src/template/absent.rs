//! Fields that a secret does not have: a template may test for them, and may not print them.
//!
//! Go knows only two ways: any use is an error, or `<no value>` stands where a password should. Here such a field is an empty map
//! that is known by its address. So `if`, `with`, `range` and `or` take it for false, also from a variable. Calls are put into the
//! parsed template that make these maps, and that refuse them before they are printed or computed with.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::parse::{CommandNode, Expr, PipeNode, Pos};
use gotmpl::{FuncMap, TemplateError, Value};
use parking_lot::Mutex;

use super::plain::{Outcome, one, wrong};

/// The calls that are put in. No template can name them.
const FIELD: &str = "absent.field";
const REFUSE: &str = "absent.refuse";
const AS_NIL: &str = "absent.nil";

/// Functions that choose among their arguments, or keep them as they are.
const CHOOSING: &str =
    "and or not sprig_default sprig_coalesce sprig_ternary scratch.Set scratch.SetX executeTemplate";
/// Functions that answer with true or false, to which an absent field is `nil`.
const TESTING: &str = "eq ne in contains containsAll containsAny containsNone containsNotAll sprig_empty sprig_all sprig_any \
    sprig_kindIs";

type Fields = Arc<BTreeMap<Arc<str>, Value>>;

/// What stands for the absent fields of one rendering, by their names.
#[derive(Default)]
struct Absent(Mutex<BTreeMap<String, Fields>>);

impl Absent {
    fn name_of(&self, value: &Value) -> Option<String> {
        let Value::Map(fields) = value else { return None };
        self.0.lock().iter().find(|(_, absent)| Arc::ptr_eq(absent, fields)).map(|(name, _)| name.clone())
    }

    /// `VALUE NAME...`
    fn field(&self, given: &[Value]) -> Outcome {
        let (first, names) = given.split_first().ok_or_else(|| wrong("a value is needed"))?;
        let mut value = first.clone();
        for name in names.iter().filter_map(Value::as_str) {
            value = match value.field(name) {
                Some(found) => found.clone(),
                None if matches!(value, Value::Nil) || self.name_of(&value).is_some() => break,
                None if matches!(value, Value::Map(_)) => {
                    Value::Map(Arc::clone(self.0.lock().entry(name.to_owned()).or_default()))
                }
                None => return Err(wrong("it asks for a field of something that has none")),
            };
        }
        Ok(value)
    }

    fn refuse(&self, given: &[Value]) -> Outcome {
        let value = one(given)?;
        self.name_of(value).map_or_else(|| Ok(value.clone()), |key| Err(TemplateError::MissingKey { key }))
    }

    fn as_nil(&self, given: &[Value]) -> Outcome {
        let value = one(given)?;
        Ok(if self.name_of(value).is_some() { Value::Nil } else { value.clone() })
    }
}

/// Adds the functions that [`add_calls`] names, for one rendering.
pub fn add_functions(functions: &mut FuncMap) {
    type Method = fn(&Absent, &[Value]) -> Outcome;
    let absent = Arc::new(Absent::default());
    let methods: [(&str, Method); 3] =
        [(FIELD, Absent::field), (REFUSE, Absent::refuse), (AS_NIL, Absent::as_nil)];
    for (name, method) in methods {
        let absent = Arc::clone(&absent);
        functions.insert(name.to_owned(), Arc::new(move |given| method(&absent, given)));
    }
}

pub fn add_calls(pipe: &mut PipeNode, is_printed: bool) {
    for mut command in std::mem::take(&mut pipe.commands) {
        command.args.iter_mut().for_each(look_up_fields);
        if let Some(guard) = command.args.first().and_then(guard_of) {
            for argument in &mut command.args[1..] {
                *argument = value_of(call(command.pos, guard, [argument.clone()]));
            }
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

/// What the arguments of this function go through.
fn guard_of(function: &Expr) -> Option<&'static str> {
    let Expr::Identifier(_, name) = function else { return None };
    let is_among = |names: &str| names.split(' ').any(|known| known == name.as_str());
    (!is_among(CHOOSING)).then(|| if is_among(TESTING) { AS_NIL } else { REFUSE })
}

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
    *expression = value_of(call(at, FIELD, std::iter::once(first).chain(names)));
}

fn call(pos: Pos, function: &str, arguments: impl IntoIterator<Item = Expr>) -> CommandNode {
    CommandNode {
        pos,
        args: std::iter::once(Expr::Identifier(pos, function.into())).chain(arguments).collect(),
    }
}

fn value_of(command: CommandNode) -> Expr {
    let pos = command.pos;
    Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands: vec![command], is_assign: false })
}
