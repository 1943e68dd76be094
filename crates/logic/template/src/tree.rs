//! Rewrites a parsed template before it runs: checks names, binds calls to their positions and
//! inserts step counting.

use std::collections::BTreeSet;
use std::sync::Arc;

use gotmpl::parse::{
    ActionNode, BranchNode, CommandNode, DefineNode, Expr, ListNode, Node, Number, PipeNode, Pos,
    SmolStr,
};

use crate::error::{ErrorKind, LookupError};
use crate::pack::own;
use crate::reference::Reference;

/// Internal function that counts a step and records the position. Templates cannot call it.
pub(crate) const STEP_FN: &str = "@step";
/// Internal function that records the position of literal text without counting a step.
pub(crate) const TEXT_FN: &str = "@text";
/// Variable that takes the result of [`STEP_FN`], so that nothing is printed.
const STEP_RESULT: &str = "$@";
/// Functions that the engine recognises by name and evaluates lazily.
const LAZY_FUNCTIONS: [&str; 2] = ["and", "or"];
/// Engine built-ins that are not replaced. Their arguments pass through a guard instead.
pub(crate) const BUILTINS: [&str; 15] = [
    "call", "eq", "ge", "gt", "html", "index", "js", "le", "len", "lt", "ne", "not", "print",
    "println", "slice",
];

/// A function call in the template.
#[derive(Clone)]
pub(crate) struct Call {
    /// The unique name under which this call is registered with the engine.
    pub(crate) bound: String,
    /// The function as written.
    pub(crate) function: String,
    /// The source offset of the call.
    pub(crate) offset: usize,
    /// Whether this call only inspects an argument of an engine built-in.
    pub(crate) guard: bool,
}

/// The facts collected from the tree.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) calls: Vec<Call>,
    /// Every key of every field chain with its offset, in text order.
    pub(crate) fields: Vec<(usize, String)>,
    pub(crate) lookups: BTreeSet<Reference>,
    pub(crate) variables: BTreeSet<String>,
    pub(crate) paths: BTreeSet<Vec<String>>,
}

/// A problem and its offset.
pub(crate) type Problem = (usize, Box<ErrorKind>);

/// Checks and rewrites a template and the templates it defines.
pub(crate) fn prepare(
    tree: &mut ListNode,
    defines: &mut [DefineNode],
    check_function: &dyn Fn(&str) -> Result<(), ErrorKind>,
    is_pack: bool,
) -> Result<Facts, Problem> {
    let names = defines.iter().map(|define| define.name.clone()).collect();
    let (facts, scopes) = (Facts::default(), Vec::new());
    let mut walker =
        Walker { facts, names, known: check_function, scopes, at_root: true, of_pack: is_pack };
    walker.body(tree)?;
    for define in defines {
        walker.at_root = false;
        walker.body(&mut define.body)?;
    }
    walker.facts.fields.sort();
    Ok(walker.facts)
}

struct Walker<'a> {
    facts: Facts,
    names: BTreeSet<SmolStr>,
    known: &'a dyn Fn(&str) -> Result<(), ErrorKind>,
    scopes: Vec<Vec<SmolStr>>,
    /// Whether `.` is the root value here.
    at_root: bool,
    /// Whether values may be marked pack variables.
    of_pack: bool,
}

impl Walker<'_> {
    /// Walks a body in a new scope that cannot see outer variables.
    fn body(&mut self, list: &mut ListNode) -> Result<(), Problem> {
        self.scopes = vec![vec![SmolStr::new_static("$")]];
        self.list(list)
    }

    fn list(&mut self, list: &mut ListNode) -> Result<(), Problem> {
        let mut counted = Vec::with_capacity(list.nodes.len() * 2 + 1);
        counted.push(step(list.pos, STEP_FN));
        for mut node in std::mem::take(&mut list.nodes) {
            if let Some(pos) = self.node(&mut node)? {
                counted.push(step(pos, STEP_FN));
            }
            if let (Node::Text(text), true) = (&node, self.of_pack) {
                counted.push(step(text.pos, TEXT_FN));
            }
            counted.push(node);
        }
        list.nodes = counted;
        Ok(())
    }

    /// Rewrites a node. Returns its position if it counts as a step.
    fn node(&mut self, node: &mut Node) -> Result<Option<Pos>, Problem> {
        match node {
            Node::Text(_) => return Ok(None),
            Node::List(list) => {
                self.list(list)?;
                return Ok(None);
            }
            Node::Action(action) => {
                self.pipe(&mut action.pipe)?;
                if action.pipe.decl.is_empty() {
                    self.append_call(&mut action.pipe, own::PRINTED);
                }
                return Ok(Some(action.pos));
            }
            Node::If(branch) => {
                self.branch(branch, false)?;
                return Ok(Some(branch.pos));
            }
            Node::With(branch) | Node::Range(branch) => {
                self.branch(branch, true)?;
                return Ok(Some(branch.pos));
            }
            Node::Template(call) => {
                if !self.names.contains(&call.name) {
                    let name = call.name.to_string();
                    return Err((call.pos.offset, ErrorKind::UndefinedTemplate { name }.into()));
                }
                if let Some(pipe) = &mut call.pipe {
                    self.pipe(pipe)?;
                }
                return Ok(Some(call.pos));
            }
            Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
        }
        Ok(None)
    }

    fn branch(&mut self, branch: &mut BranchNode, moves_dot: bool) -> Result<(), Problem> {
        self.scopes.push(Vec::new());
        self.pipe(&mut branch.pipe)?;
        self.append_call(&mut branch.pipe, own::TRUTH);
        let at_root = self.at_root;
        self.scopes.push(Vec::new());
        self.at_root = at_root && !moves_dot;
        self.list(&mut branch.body)?;
        self.scopes.pop();
        self.at_root = at_root;
        if let Some(otherwise) = &mut branch.else_body {
            self.scopes.push(Vec::new());
            self.list(otherwise)?;
            self.scopes.pop();
        }
        self.scopes.pop();
        Ok(())
    }

    /// In packs, appends an internal function to a pipeline.
    fn append_call(&mut self, pipe: &mut PipeNode, function: &str) {
        if self.of_pack {
            let bound = self.bind(function, pipe.pos);
            pipe.commands.push(guard_command(pipe.pos, &bound, None));
        }
    }

    fn pipe(&mut self, pipe: &mut PipeNode) -> Result<(), Problem> {
        self.literal_lookups(pipe)?;
        let mut commands = Vec::with_capacity(pipe.commands.len());
        for mut command in std::mem::take(&mut pipe.commands) {
            let piped = !commands.is_empty();
            if let Some(guard) = self.command(&mut command, piped)? {
                commands.push(guard);
            }
            commands.push(command);
        }
        pipe.commands = commands;
        for name in &pipe.decl {
            if pipe.is_assign {
                self.check_declared(name, pipe.pos)?;
            } else if let Some(scope) = self.scopes.last_mut() {
                scope.push(name.clone());
            }
        }
        Ok(())
    }

    /// Collects the references of `lookup "..."` and `"..." | lookup`.
    fn literal_lookups(&mut self, pipe: &PipeNode) -> Result<(), Problem> {
        let mut piped: Option<&Expr> = None;
        for command in &pipe.commands {
            if let [Expr::Identifier(_, name), arguments @ ..] = command.args.as_slice()
                && name == "lookup"
                && let (Some(Expr::String(pos, text)), None) | (None, Some(Expr::String(pos, text))) =
                    (arguments.first(), piped)
            {
                let reference: Reference = text
                    .parse()
                    .map_err(|error: LookupError| (pos.offset, ErrorKind::Lookup(error).into()))?;
                match reference {
                    Reference::Runtime { key } => {
                        self.facts.variables.insert(key);
                    }
                    object @ Reference::Object { .. } => {
                        self.facts.lookups.insert(object);
                    }
                }
            }
            piped = match command.args.as_slice() {
                [only] => Some(only),
                _ => None,
            };
        }
        Ok(())
    }

    /// Rewrites a command. Returns a guard for its piped argument if it needs one.
    fn command(
        &mut self,
        command: &mut CommandNode,
        piped: bool,
    ) -> Result<Option<CommandNode>, Problem> {
        let mut arguments = command.args.iter_mut();
        let Some(first) = arguments.next() else { return Ok(None) };
        let function = match first {
            Expr::Identifier(pos, name) => Some((*pos, name.to_string())),
            Expr::Chain(_, inner, _) => match inner.as_ref() {
                Expr::Identifier(pos, name) => Some((*pos, name.to_string())),
                _ => None,
            },
            _ => None,
        };
        self.expression(first)?;
        for argument in arguments {
            self.expression(argument)?;
        }
        let Some((pos, name)) = function else { return Ok(None) };
        if self.of_pack && LAZY_FUNCTIONS.contains(&name.as_str()) {
            // All arguments but the last are conditions, and the deciding one is also the result.
            let conditions = command.args.len().saturating_sub(if piped { 1 } else { 2 });
            for argument in command.args.iter_mut().skip(1).take(conditions) {
                let bound = self.bind(own::TRUTH, argument.pos());
                replace_by_call(argument, &bound);
            }
        }
        if !BUILTINS.contains(&name.as_str()) || self.replaces(&name) {
            return Ok(None);
        }
        let bound = self.guard(&name, pos);
        for argument in command.args.iter_mut().skip(1) {
            replace_by_call(argument, &bound);
        }
        Ok(piped.then(|| guard_command(pos, &bound, None)))
    }

    fn guard(&mut self, function: &str, pos: Pos) -> String {
        let bound = format!("@guard@{}", pos.offset);
        self.facts.calls.push(Call {
            bound: bound.clone(),
            function: function.to_owned(),
            offset: pos.offset,
            guard: true,
        });
        bound
    }

    /// Registers a call to one of this crate's functions and returns its unique name.
    fn bind(&mut self, function: &str, pos: Pos) -> String {
        let bound = format!("{function}@{}", pos.offset);
        self.facts.calls.push(Call {
            bound: bound.clone(),
            function: function.to_owned(),
            offset: pos.offset,
            guard: false,
        });
        bound
    }

    /// Returns whether packs replace this engine built-in.
    fn replaces(&self, name: &str) -> bool {
        self.of_pack && name == own::INDEX
    }

    fn expression(&mut self, expression: &mut Expr) -> Result<(), Problem> {
        match expression {
            Expr::Identifier(pos, name) => {
                (self.known)(name).map_err(|kind| (pos.offset, kind.into()))?;
                let is_ours = !BUILTINS.contains(&name.as_str()) || self.replaces(name);
                if !LAZY_FUNCTIONS.contains(&name.as_str()) && is_ours {
                    *name = SmolStr::from(self.bind(name, *pos));
                }
            }
            Expr::Field(pos, fields) => {
                if self.at_root
                    && let Some(first) = fields.first()
                {
                    self.facts.variables.insert(first.to_string());
                    self.facts.paths.insert(fields.iter().map(ToString::to_string).collect());
                }
                self.fields(*pos, fields);
                if self.of_pack {
                    let (pos, fields) = (*pos, std::mem::take(fields));
                    *expression = self.field_call(pos, Expr::Dot(pos), &fields);
                }
            }
            Expr::Variable(pos, name, fields) => {
                self.check_declared(name, *pos)?;
                if name == "$" {
                    self.facts.paths.insert(fields.iter().map(ToString::to_string).collect());
                }
                if name == "$"
                    && let Some(first) = fields.first()
                    && self.names.is_empty()
                {
                    self.facts.variables.insert(first.to_string());
                }
                self.fields(*pos, fields);
                if self.of_pack && !fields.is_empty() {
                    let (pos, fields) = (*pos, std::mem::take(fields));
                    let variable = Expr::Variable(pos, name.clone(), Vec::new());
                    *expression = self.field_call(pos, variable, &fields);
                }
            }
            Expr::Pipe(_, pipe) => self.pipe(pipe)?,
            Expr::Chain(pos, inner, fields) => {
                self.fields(*pos, fields);
                self.expression(inner)?;
                // A function with fields takes the following arguments, so it is not rewritten.
                if self.of_pack && !matches!(**inner, Expr::Identifier(..)) {
                    let (pos, fields) = (*pos, std::mem::take(fields));
                    let inner = std::mem::replace(&mut **inner, Expr::Nil(pos));
                    *expression = self.field_call(pos, inner, &fields);
                }
            }
            Expr::Dot(_) => {
                if self.at_root {
                    self.facts.paths.insert(Vec::new());
                }
            }
            Expr::String(..) | Expr::Number(..) | Expr::Bool(..) | Expr::Nil(_) => {}
        }
        Ok(())
    }

    /// Rewrites `.a.b` on a value as a call to [`own::FIELD`].
    fn field_call(&mut self, pos: Pos, value: Expr, fields: &[SmolStr]) -> Expr {
        let bound = self.bind(own::FIELD, pos);
        let mut call = guard_command(pos, &bound, Some(value));
        call.args.extend(fields.iter().map(|field| Expr::String(pos, Arc::from(field.as_str()))));
        Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands: vec![call], is_assign: false })
    }

    fn fields(&mut self, pos: Pos, fields: &[SmolStr]) {
        self.facts.fields.extend(fields.iter().map(|field| (pos.offset, field.to_string())));
    }

    fn check_declared(&self, name: &SmolStr, pos: Pos) -> Result<(), Problem> {
        if self.scopes.iter().any(|scope| scope.contains(name)) {
            return Ok(());
        }
        Err((pos.offset, ErrorKind::UndeclaredVariable { name: name.to_string() }.into()))
    }
}

/// Builds the action `$@ := @step <offset>`.
fn step(pos: Pos, function: &'static str) -> Node {
    let offset = i64::try_from(pos.offset).unwrap_or(i64::MAX);
    Node::Action(ActionNode {
        pos,
        pipe: PipeNode {
            pos,
            decl: vec![SmolStr::new_static(STEP_RESULT)],
            commands: vec![CommandNode {
                pos,
                args: vec![
                    Expr::Identifier(pos, SmolStr::new_static(function)),
                    Expr::Number(pos, Number::Int(offset)),
                ],
            }],
            is_assign: false,
        },
    })
}

/// Wraps an argument in a call to `bound`.
fn replace_by_call(argument: &mut Expr, bound: &str) {
    let pos = argument.pos();
    let inner = std::mem::replace(argument, Expr::Nil(pos));
    let commands = vec![guard_command(pos, bound, Some(inner))];
    *argument = Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands, is_assign: false });
}

fn guard_command(pos: Pos, bound: &str, argument: Option<Expr>) -> CommandNode {
    let mut args = vec![Expr::Identifier(pos, SmolStr::from(bound))];
    args.extend(argument);
    CommandNode { pos, args }
}
