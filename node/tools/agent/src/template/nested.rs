//! `executeTemplate NAME [DATA]` returns the output of a template that is defined in the same text, as a
//! value.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use gotmpl::{Template, Value};

use super::plain::{FuncResult, exec_error, text};
use super::{Output, bytes};

/// The maximum depth of nested calls. It is small, because each call may use the library's whole recursion
/// limit.
const DEPTH_MAX: usize = 5;
/// The most calls in one rendering.
const CALLS_MAX: usize = 100_000;

/// The state of `executeTemplate` during one rendering.
#[derive(Default)]
pub struct Nested {
    /// The template being rendered. The reference is weak to avoid a cycle: the template's functions hold
    /// this struct.
    template: OnceLock<Weak<Template>>,
    depth: AtomicUsize,
    calls: AtomicUsize,
}

impl Nested {
    /// Sets the template in which calls look up their names.
    pub fn set_template(&self, template: &Arc<Template>) {
        self.template.get_or_init(|| Arc::downgrade(template));
    }

    pub fn execute(&self, args: &[Value]) -> FuncResult {
        let (name, data) = match args {
            [name] => (name, &Value::Nil),
            [name, data] => (name, data),
            _ => return Err(exec_error("executeTemplate needs a name, and takes one value")),
        };
        let template = self.template.get().and_then(Weak::upgrade).expect("only its template calls this");

        // An error ends the whole rendering, so the depth is not restored on that path.
        if self.depth.fetch_add(1, Ordering::Relaxed) >= DEPTH_MAX
            || self.calls.fetch_add(1, Ordering::Relaxed) >= CALLS_MAX
        {
            return Err(exec_error("executeTemplate is nested too deeply, or called too often"));
        }

        let mut output = Output(Vec::new());
        template.execute_template(&mut output, &name.to_string(), data)?;
        self.depth.fetch_sub(1, Ordering::Relaxed);
        Ok(text(bytes::to_text(&output.0)))
    }
}
