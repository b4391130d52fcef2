//! `executeTemplate`, which renders a `define` block to a string. The engine's functions are stateless, so the call state is kept in a
//! thread-local.

use crate::{
    MAX_ITERATIONS,
    lookup::{expect_args_between, fail, string_arg},
};
use gtmpl_ng::{Context, FuncError, Template, Value};
use std::cell::RefCell;

/// Maximum number of calls per rendering.
const MAX_CALLS: usize = 1_000;
/// Maximum nesting depth of calls.
const MAX_DEPTH: usize = 8;

#[derive(Default)]
struct Calls {
    /// The unused copies of the template, one per nesting level. A call holds one until it returns.
    idle: Vec<Template>,
    count: usize,
}

thread_local! {
    static CALLS: RefCell<Calls> = RefCell::default();
}

/// Runs a rendering of `source`. `parse` creates the template copies for nested calls.
pub(crate) fn scope<T>(source: &str, parse: impl Fn() -> Option<Template>, render: impl FnOnce() -> T) -> T {
    let levels = if source.contains("executeTemplate") { MAX_DEPTH } else { 0 };
    CALLS.set(Calls { idle: std::iter::from_fn(parse).take(levels).collect(), count: 0 });
    let result = render();
    CALLS.take();
    result
}

/// `executeTemplate NAME [DATA]`.
pub(crate) fn execute(args: &[Value]) -> Result<Value, FuncError> {
    expect_args_between("executeTemplate", args, 1, 2)?;
    let name = string_arg("executeTemplate", args, 0)?;
    let taken = CALLS.with_borrow_mut(|calls| {
        calls.count += 1;
        calls.idle.pop().filter(|_| calls.count <= MAX_CALLS)
    });
    let Some(mut template) = taken else {
        return fail(format!("executeTemplate: over {MAX_CALLS} calls, or over {MAX_DEPTH} inside each other"));
    };
    template.name = name;
    // Give each call a fraction of the iteration limit, because the engine counts the iterations of each call separately.
    template.limits.total_iterations = Some(MAX_ITERATIONS / 100);
    let result = template.render(&Context::from(args.get(1).cloned().unwrap_or(Value::NoValue)));
    CALLS.with_borrow_mut(|calls| calls.idle.push(template));
    result.map(Value::from).map_err(|error| FuncError::Generic(format!("executeTemplate: {error}")))
}

#[cfg(test)]
mod tests {
    use crate::{RenderOptions, Values, render};

    fn run(source: &str) -> Result<Option<String>, String> {
        render(source, &RenderOptions::default(), &Values::default()).map(|rendered| rendered.text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_defined_template_becomes_a_value() {
        let source = r#"{{ define "a" }}<{{ . }}>{{ end }}{{ define "b" }}{{ executeTemplate "a" "x" | toUpper }}{{ end }}"#;
        assert_eq!(run(&format!(r#"{source}{{{{ executeTemplate "b" | sprig_repeat 2 }}}}"#)), Ok(Some("<X><X>".to_owned())));
        assert!(run(r#"{{ executeTemplate "missing" }}"#).is_err());
    }

    #[test]
    fn calls_are_bounded() {
        let repeated = |count: usize| {
            run(&format!(r#"{{{{ define "a" }}}}x{{{{ end }}}}{{{{ range {count} }}}}{{{{ executeTemplate "a" }}}}{{{{ end }}}}"#))
        };
        assert!(repeated(1_000).is_ok() && repeated(1_001).is_err());
        let endless = run(r#"{{ define "a" }}{{ executeTemplate "a" }}{{ end }}{{ executeTemplate "a" }}"#);
        assert!(endless.is_err_and(|error| error.contains("inside each other")));
    }
}
