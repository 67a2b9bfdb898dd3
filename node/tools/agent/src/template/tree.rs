//! Changes the pipelines of a parsed template.

use gotmpl::Template;
use gotmpl::parse::{Expr, ListNode, Node, PipeNode};

/// A function that is called for each pipeline, innermost first, and is told whether the pipeline's value is
/// printed.
pub type Change = fn(&mut PipeNode, bool);

/// Applies `change` to each pipeline of the template, and of the templates that it defines.
pub fn change(mut template: Template, change: Change) -> Template {
    let names: Vec<String> = template.templates().into_iter().map(str::to_owned).collect();
    for name in names {
        let Some(mut tree) = template.lookup(&name).cloned() else { continue };
        in_list(&mut tree, change);
        template = template.add_parse_tree(&name, tree);
    }
    template
}

fn in_list(list: &mut ListNode, change: Change) {
    for node in &mut list.nodes {
        match node {
            Node::List(list) => in_list(list, change),
            Node::Action(action) => {
                let is_printed = action.pipe.decl.is_empty();
                in_pipe(&mut action.pipe, is_printed, change);
            }
            Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
                in_pipe(&mut branch.pipe, false, change);
                in_list(&mut branch.body, change);
                if let Some(list) = &mut branch.else_body {
                    in_list(list, change);
                }
            }
            Node::Template(call) => {
                if let Some(pipe) = &mut call.pipe {
                    in_pipe(pipe, false, change);
                }
            }
            Node::Define(_) | Node::Text(_) | Node::Break(_) | Node::Continue(_) => {}
        }
    }
}

fn in_pipe(pipe: &mut PipeNode, is_printed: bool, change: Change) {
    for mut argument in pipe.commands.iter_mut().flat_map(|command| &mut command.args) {
        while let Expr::Chain(_, inner, _) = argument {
            argument = inner;
        }
        if let Expr::Pipe(_, pipe) = argument {
            in_pipe(pipe, false, change);
        }
    }
    change(pipe, is_printed);
}
