//! Parses and executes templates within a budget.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gotmpl::parse::{DefineNode, ListNode, Parser};
use gotmpl::{MissingKey, Template, TemplateError, Value};

use crate::error::{Error, ErrorKind, LookupError};
use crate::functions::{self, Environment, Failure};
use crate::pack::{self, Pack};
use crate::reference::Reference;
use crate::scan::{Scanned, position};
use crate::tree::{self, Call, Facts, Problem};
use crate::{Checked, Context, Lookup, Rendered, Variables, value};

/// Maximum size of the rendered text in bytes.
pub const MAX_OUTPUT: usize = 8 << 20;
/// Maximum number of computed lookups in one template.
pub const MAX_LOOKUPS: usize = 256;

/// Work budget of one rendering: the bytes that functions read and build, plus [`STEP_COST`] per
/// step.
const FUEL_LIMIT: u64 = 64 << 20;
/// Cost of executing one expression or calling one function.
const STEP_COST: u64 = 64;
/// Cost of each list or dict item that a function returns, roughly its memory use.
const ITEM_COST: u64 = 64;
/// Name of the top-level template; cannot clash with one that the text defines.
const MAIN_TEMPLATE: &str = "@main";

/// A parsed and validated template.
pub(crate) struct Parsed {
    tree: ListNode,
    defines: Vec<DefineNode>,
    facts: Facts,
    /// The result that [`crate::check`] reports.
    pub(crate) checked: Checked,
}

/// Parses and validates a scanned text.
pub(crate) fn parse(text: &str, scanned: &Scanned, lookup_allowed: bool) -> Result<Parsed, Error> {
    if scanned.is_pack() && pack::has_markers(text) {
        let offset = text.find(pack::is_marker).unwrap_or_default();
        let message = "this character is not allowed; remove it".to_owned();
        return Err(error_at(text, (offset, ErrorKind::Syntax { message }.into())));
    }
    // The parser indexes its tokens and can panic. The scanner rejects the known causes; any
    // remaining panic becomes a syntax error instead of crashing the node.
    let parsed =
        catch_unwind(|| Parser::new(&scanned.source, &scanned.left, &scanned.right)?.parse())
            .unwrap_or_else(|_| Err(TemplateError::Exec("the expression cannot be parsed".into())));
    let (mut tree, mut defines) = parsed.map_err(|error| syntax_error(&error, scanned))?;
    check_names(&defines, text)?;
    let facts = tree::prepare(
        &mut tree,
        &mut defines,
        &|name| check_function(name, lookup_allowed),
        scanned.is_pack(),
    )
    .map_err(|problem| error_at(text, problem))?;
    let checked = Checked {
        lookups: facts.lookups.clone(),
        variables: facts.variables.clone(),
        paths: facts.paths.clone(),
    };
    Ok(Parsed { tree, defines, facts, checked })
}

fn error_at(text: &str, (offset, kind): Problem) -> Error {
    let (line, column) = position(text, offset);
    Error::new(line, column, kind)
}

/// Converts a parser error, restoring the delimiters that the user wrote.
fn syntax_error(error: &TemplateError, scanned: &Scanned) -> Error {
    let (line, column, message) = match error {
        TemplateError::Parse { line, col, message, .. }
        | TemplateError::Lex { line, col, message, .. } => (*line, *col, message.clone()),
        other => (1, 1, other.to_string()),
    };
    let message = [(&scanned.left, scanned.original.0), (&scanned.right, scanned.original.1)]
        .into_iter()
        .fold(message, |message, (stand_in, written)| {
            message
                .replace(&stand_in.escape_debug().to_string(), written)
                .replace(stand_in.as_str(), written)
        });
    Error::new(line.max(1), column.max(1), ErrorKind::Syntax { message })
}

fn check_names(defines: &[DefineNode], text: &str) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    for define in defines {
        if !names.insert(&define.name) {
            let message = format!("template `{}` is defined twice", define.name);
            return Err(error_at(text, (define.pos.offset, ErrorKind::Syntax { message }.into())));
        }
    }
    Ok(())
}

fn check_function(name: &str, lookup_allowed: bool) -> Result<(), ErrorKind> {
    let engine = tree::BUILTINS.iter().copied().chain(["and", "or"]);
    let own = functions::all().map(|function| function.name);
    if engine.clone().any(|known| known == name)
        || functions::find(name).is_some()
        || (name == "lookup" && lookup_allowed)
    {
        return Ok(());
    }
    let hint = if name == "lookup" {
        ": `lookup` is only available in objects, between `((` and `))`".to_owned()
    } else {
        let wanted = name.to_lowercase();
        engine
            .chain(own)
            .map(|known| (strsim::osa_distance(&known.to_lowercase(), &wanted), known))
            .min_by_key(|(distance, _)| *distance)
            .filter(|(distance, _)| *distance <= 2)
            .map(|(_, known)| format!(": did you mean `{known}`?"))
            .unwrap_or_default()
    };
    Err(ErrorKind::UnknownFunction { name: name.to_owned(), hint })
}

/// Executes a scanned text.
pub(crate) fn render(
    text: &str,
    scanned: &Scanned,
    context: &Context<'_>,
) -> Result<Rendered, Error> {
    let Parsed { tree, defines, facts, .. } = parse(text, scanned, context.lookup.is_some())?;
    let (pack, root) = match context.variables {
        Variables::Flat(flat) => (Pack::default(), value::root(flat)),
        Variables::Pack(variables) => Pack::new(variables),
    };
    let pack = scanned.is_pack().then_some(pack);
    let run = Arc::new(Run {
        environment: Environment { now: context.now, ..Environment::default() },
        pack,
        root: root.clone(),
        state: Mutex::new(State { fuel: FUEL_LIMIT, ..State::default() }),
    });

    if let Some(lookup) = context.lookup {
        for reference in &facts.lookups {
            run.resolve(lookup, reference);
        }
    }
    let template = assemble(tree, defines, &facts, &run);

    // The engine's functions may outlive the context, so they cannot borrow `lookup`. A computed
    // reference therefore aborts the execution and is resolved here. The template is deterministic
    // and is simply run again.
    for _ in 0..=MAX_LOOKUPS {
        let origin = run.pack.is_some().then(|| LineTracker::new(&scanned.source, run.clone()));
        let mut output = Output { origin, ..Output::default() };
        // The engine only catches panics in functions. Catch the others here, as `parse` does.
        let result = catch_unwind(AssertUnwindSafe(|| {
            template.execute_template_fmt(&mut output, MAIN_TEMPLATE, &root)
        }))
        .unwrap_or_else(|_| Err(TemplateError::Exec(String::new())));

        let mut state = run.state();
        match (result, state.pending_lookup.take(), context.lookup) {
            (Ok(()), ..) => {
                let lookups = std::mem::take(&mut state.used);
                let (text, lines) = match &output.origin {
                    Some(origin) => pack::quote_marked_values(&output.text, &origin.lines),
                    None => (output.text, Vec::new()),
                };
                let patterns = run.environment.patterns.lock().map_or(1.0, |it| it.used());
                let compiling = (patterns * FUEL_LIMIT as f64 / 8.0) as u64;
                let work = FUEL_LIMIT - state.fuel + compiling + text.len() as u64;
                return Ok(Rendered { text, lookups, lines, work });
            }
            (Err(_), Some(reference), Some(lookup)) => {
                state.failure = None;
                drop(state);
                run.resolve(lookup, &reference);
            }
            (Err(error), ..) => {
                let problem = state
                    .failure
                    .take()
                    .unwrap_or_else(|| explain(&error, &state, &facts, output.full));
                return Err(error_at(text, problem));
            }
        }
    }

    let message = format!("more than {MAX_LOOKUPS} computed lookups");
    Err(error_at(text, (run.state().position, ErrorKind::Budget { message }.into())))
}

/// Binds every call of the tree to a closure that knows its position.
fn assemble(tree: ListNode, defines: Vec<DefineNode>, facts: &Facts, run: &Arc<Run>) -> Template {
    let mut template = Template::new("text").missing_key(MissingKey::Error).max_range_iters(0);
    for (name, cost) in [(tree::STEP_FN, STEP_COST), (tree::TEXT_FN, 0)] {
        let stepper = Arc::clone(run);
        template = template.func(name, move |arguments| {
            if let Some(Value::Int(offset)) = arguments.first() {
                let mut state = stepper.state();
                state.position = usize::try_from(*offset).unwrap_or_default();
                state.in_text = name == tree::TEXT_FN;
            }
            stepper.spend(cost).map(|()| Value::Nil)
        });
    }
    for call in &facts.calls {
        let run = Arc::clone(run);
        let bound = call.bound.clone();
        let call = call.clone();
        template = template.func(&bound, move |arguments| run.call(&call, arguments));
    }
    for define in defines {
        template = template.add_parse_tree(&define.name, define.body);
    }
    template.add_parse_tree(MAIN_TEMPLATE, tree)
}

/// State shared between the calls of one rendering.
struct Run {
    environment: Environment,
    /// The typed values of the pack's variables. Only set for packs.
    pack: Option<Pack>,
    root: Value,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Source offset of the node being executed.
    position: usize,
    /// Whether that node is literal text rather than an expression.
    in_text: bool,
    fuel: u64,
    /// The failure behind the error that the engine reports.
    failure: Option<Problem>,
    /// A computed reference that must be resolved before the next run.
    pending_lookup: Option<Reference>,
    resolved: BTreeMap<Reference, Result<String, LookupError>>,
    used: BTreeSet<Reference>,
}

impl Run {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn resolve(&self, lookup: &dyn Lookup, reference: &Reference) {
        let result = lookup.lookup(reference);
        self.state().resolved.insert(reference.clone(), result);
    }

    /// Records the failure and returns an empty engine error that only aborts the execution.
    fn fail(&self, kind: ErrorKind) -> TemplateError {
        let mut state = self.state();
        let position = state.position;
        state.failure.get_or_insert((position, kind.into()));
        TemplateError::Exec(String::new())
    }

    fn spend(&self, cost: u64) -> Result<(), TemplateError> {
        let mut state = self.state();
        match state.fuel.checked_sub(cost) {
            Some(fuel) => {
                state.fuel = fuel;
                Ok(())
            }
            None => {
                drop(state);
                let message = "it takes too many steps or handles too much data".to_owned();
                Err(self.fail(ErrorKind::Budget { message }))
            }
        }
    }

    fn call(&self, call: &Call, arguments: &[Value]) -> Result<Value, TemplateError> {
        self.state().position = call.offset;
        let own = self.pack.as_ref().and_then(|pack| pack.call(&call.function, arguments));
        if let Some(result) = own {
            self.spend(STEP_COST)?;
            return result.map_err(|kind| self.fail(kind));
        }
        let fuel = self.state().fuel;
        let size: Option<u64> = arguments.iter().try_fold(STEP_COST, |sum, argument| {
            value::size(argument, fuel).map(|size| sum + size)
        });
        self.spend(size.unwrap_or(u64::MAX))?;
        if call.guard {
            let argument = arguments.first().unwrap_or(&Value::Nil);
            return Ok(match &self.pack {
                Some(pack) => pack.builtin_argument(&call.function, argument),
                None => argument.clone(),
            });
        }
        if call.function == "lookup" {
            return self.lookup(arguments);
        }
        let Some(function) = functions::find(&call.function) else {
            let (name, hint) = (call.function.clone(), String::new());
            return Err(self.fail(ErrorKind::UnknownFunction { name, hint }));
        };
        if arguments.len() < function.least || arguments.len() > function.max_args {
            return Err(self.bad_argument(function.name, arity_message(function, arguments.len())));
        }
        let original = arguments;
        let converted = self.pack.as_ref().map(|pack| pack.arguments(function.name, original));
        let arguments = converted.as_deref().unwrap_or(original);
        if function.quadratic {
            let longest = arguments.iter().filter_map(Value::as_str).map(str::len).max();
            self.spend((longest.unwrap_or_default() as u64).pow(2) / 128)?;
        }
        let result =
            (function.run)(&self.environment, arguments).map_err(|failure| match failure {
                Failure::Argument(message) => self.bad_argument(function.name, message),
                Failure::TooLarge => self.fail(ErrorKind::Budget {
                    message: format!("the result of `{}` is too large", function.name),
                }),
            })?;
        self.spend(match &result {
            Value::String(text) => text.len() as u64,
            Value::List(items) => items.len() as u64 * ITEM_COST,
            Value::Map(entries) => entries.len() as u64 * ITEM_COST,
            _ => 0,
        })?;
        let is_of_pack = self.pack.is_some();
        Ok(if is_of_pack { pack::result(function.name, original, result) } else { result })
    }

    fn bad_argument(&self, function: &str, message: String) -> TemplateError {
        self.fail(ErrorKind::BadArgument { function: function.to_owned(), message })
    }

    fn lookup(&self, arguments: &[Value]) -> Result<Value, TemplateError> {
        let [Value::String(text)] = arguments else {
            return Err(self.bad_argument("lookup", "takes exactly one string".to_owned()));
        };
        let reference: Reference =
            text.parse().map_err(|error: LookupError| self.fail(redact_reference(error).into()))?;
        if let Reference::Runtime { key } = &reference {
            return self.root.field(key).cloned().ok_or_else(|| {
                self.fail(LookupError::MissingKey { reference: reference.clone() }.into())
            });
        }
        let mut state = self.state();
        let result = state.resolved.get(&reference).cloned();
        match result {
            None => {
                state.pending_lookup = Some(reference);
                Err(TemplateError::Exec(String::new()))
            }
            Some(Err(error)) => {
                drop(state);
                Err(self.fail(error.into()))
            }
            Some(Ok(text)) => {
                state.used.insert(reference);
                drop(state);
                self.spend(text.len() as u64)?;
                Ok(Value::from(text))
            }
        }
    }
}

/// Redacts the text of an invalid reference. Literal references were checked earlier, so this text
/// was computed and may contain a secret value.
fn redact_reference(error: LookupError) -> LookupError {
    let computed = || "(computed)".to_owned();
    match error {
        LookupError::Invalid { reason, .. } => LookupError::Invalid { text: computed(), reason },
        LookupError::Unsupported { .. } => LookupError::Unsupported { text: computed() },
        other => other,
    }
}

fn arity_message(function: &functions::Function, got: usize) -> String {
    let (min, max) = (function.least, function.max_args);
    if min == max {
        format!("takes {min} arguments, not {got}")
    } else if got < min {
        format!("takes at least {min} arguments, not {got}")
    } else {
        format!("takes at most {max} arguments, not {got}")
    }
}

/// Converts an engine error. Its free-form messages may quote values, so only those known to be
/// safe are passed on.
fn explain(error: &TemplateError, state: &State, facts: &Facts, full: bool) -> Problem {
    const SAFE: [&str; 13] = [
        "incompatible types for comparison",
        "non-comparable type",
        "invalid type for comparison",
        "cannot index",
        "index of untyped nil",
        "slice: cannot",
        "slice: index not on",
        "slice: index must be integer",
        "can't give argument to non-function",
        "nil is not a command",
        "can't evaluate field",
        "call of nil",
        "call: non-function",
    ];
    let position = state.position;
    let evaluation = |message: String| (position, ErrorKind::Evaluation { message }.into());
    match error {
        TemplateError::Write if full => {
            let message = format!("the result is larger than {MAX_OUTPUT} bytes");
            (position, ErrorKind::Budget { message }.into())
        }
        TemplateError::MissingKey { key } => {
            let found = facts
                .fields
                .iter()
                .find(|(offset, field)| *offset >= position && field == key)
                .or_else(|| facts.fields.iter().find(|(_, field)| field == key));
            let offset = found.map_or(position, |(offset, _)| *offset);
            (offset, ErrorKind::MissingKey { key: key.clone() }.into())
        }
        TemplateError::RecursionLimit => {
            let message = "template calls are nested too deeply".to_owned();
            (position, ErrorKind::Budget { message }.into())
        }
        TemplateError::ArgCount { name, expected, got } => {
            let message = format!("takes at least {expected} arguments, not {got}");
            (position, ErrorKind::BadArgument { function: name.clone(), message }.into())
        }
        TemplateError::IndexOutOfRange { .. } => evaluation("index out of range".to_owned()),
        TemplateError::TypeMismatch { expected, got } => {
            evaluation(format!("expected {expected}, got {got}"))
        }
        TemplateError::NotIterable(kind) => evaluation(format!("cannot range over {kind}")),
        TemplateError::Exec(message) if SAFE.iter().any(|safe| message.starts_with(safe)) => {
            evaluation(message.clone())
        }
        _ => evaluation("invalid arguments for this operation".to_owned()),
    }
}

/// The rendered text, up to [`MAX_OUTPUT`].
#[derive(Default)]
struct Output {
    text: String,
    full: bool,
    /// Maps output lines to template lines. Only set for packs.
    origin: Option<LineTracker>,
}

/// A tracker that maps output lines to template lines during rendering.
struct LineTracker {
    source: Arc<str>,
    /// Start offsets of the source lines.
    line_starts: Vec<usize>,
    run: Arc<Run>,
    lines: pack::Lines,
}

impl LineTracker {
    fn new(source: &str, run: Arc<Run>) -> Self {
        let next_starts = source.match_indices('\n').map(|(end, _)| end + 1);
        let line_starts = std::iter::once(0).chain(next_starts).collect();
        Self { source: source.into(), line_starts, run, lines: pack::Lines::default() }
    }

    /// Records the source line of `part`, which is written at `offset` in the output.
    fn record(&mut self, offset: usize, part: &str) {
        let (mut position, in_text) = {
            let state = self.run.state();
            (state.position, state.in_text)
        };
        if in_text {
            // Trimmed whitespace is still present in the source, so skip it.
            let rest = self.source.get(position..).unwrap_or_default();
            if !rest.starts_with(part) {
                position += rest.len() - rest.trim_start().len();
            }
        }
        let line = self.line_starts.partition_point(|start| *start <= position);
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        self.lines.record(offset, line);
        for (further, (end, _)) in part.match_indices('\n').enumerate() {
            let further = if in_text { further as u32 + 1 } else { 0 };
            self.lines.record(offset + end + 1, line + further);
        }
    }
}

impl fmt::Write for Output {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        if self.text.len() + part.len() > MAX_OUTPUT {
            self.full = true;
            return Err(fmt::Error);
        }
        if let Some(origin) = &mut self.origin {
            origin.record(self.text.len(), part);
        }
        self.text.push_str(part);
        Ok(())
    }
}
