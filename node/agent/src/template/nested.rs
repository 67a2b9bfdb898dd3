//! `executeTemplate NAME [DATA]`: the output of a template that is defined in the same one, as a value.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use gotmpl::{Template, Value};

use super::plain::{Outcome, text, wrong};
use super::{Output, bytes};

/// Calls within calls. Each may use the whole depth that the library allows a template.
const DEPTH_MAX: usize = 5;
/// Calls in one rendering.
const CALLS_MAX: usize = 100_000;

/// The calls of one rendering.
#[derive(Default)]
pub struct Nested {
    /// Weak, since its functions hold this.
    template: OnceLock<Weak<Template>>,
    depth: AtomicUsize,
    calls: AtomicUsize,
}

impl Nested {
    /// Calls are about this template from now on.
    pub fn within(&self, template: &Arc<Template>) {
        self.template.get_or_init(|| Arc::downgrade(template));
    }

    pub fn execute(&self, given: &[Value]) -> Outcome {
        let (name, data) = match given {
            [name] => (name, &Value::Nil),
            [name, data] => (name, data),
            _ => return Err(wrong("executeTemplate needs a name, and takes one value")),
        };
        let template = self.template.get().and_then(Weak::upgrade).expect("only its template calls this");
        // An error ends the whole rendering, so the depth need not be put back then.
        if self.depth.fetch_add(1, Ordering::Relaxed) >= DEPTH_MAX
            || self.calls.fetch_add(1, Ordering::Relaxed) >= CALLS_MAX
        {
            return Err(wrong("executeTemplate is nested too deeply, or called too often"));
        }
        let mut output = Output(Vec::new());
        template.execute_template(&mut output, &name.to_string(), data)?;
        self.depth.fetch_sub(1, Ordering::Relaxed);
        Ok(text(bytes::to_text(&output.0)))
    }
}
