//! Completion and help, from the command table.

use crate::format::plural;
use crate::language::Language;
use command::table::COMMANDS;
use command::{Flags, Spec};
use maud::{Markup, html};

const SUGGESTIONS_MAX: usize = 7;

/// The region `help` for a line that is being typed: the possible completions, or the help of a complete
/// command.
pub(super) fn render(language: Language, line: &str) -> Markup {
    let (suggestions, chosen) = lookup(line);
    html! {
        div #help {
            @if let Some(spec) = chosen {
                p.usage { code { (name(spec)) } " " (spec.summary) }
                p.facts { (facts(language, spec).join(" · ")) }
            } @else if !suggestions.is_empty() {
                ul role="listbox" aria-label=(language.pick("Commands", "命令")) {
                    @for (index, spec) in suggestions.iter().take(SUGGESTIONS_MAX).enumerate() {
                        li id={ "suggestion-" (index) } role="option" data-name=(name(spec)) { code { (name(spec)) } span { (spec.summary) } }
                    }
                }
            }
        }
    }
}

fn lookup(line: &str) -> (Vec<&'static Spec>, Option<&'static Spec>) {
    let line = line.trim_start().to_lowercase();
    let starting = |specs: &'static [Spec], prefix: &str| {
        let mut found: Vec<&Spec> =
            specs.iter().filter(|spec| spec.short_name().starts_with(prefix)).collect();
        found.sort_by_key(|spec| (spec.name.len(), spec.name));
        (found, None)
    };
    let Some((first, rest)) = line.split_once(' ') else {
        return if line.is_empty() { (Vec::new(), None) } else { starting(&COMMANDS, &line) };
    };
    match (command::lookup(first.as_bytes()), rest.trim_start().split_once(' ')) {
        (Some(spec), None) if !spec.subcommands.is_empty() => starting(spec.subcommands, rest.trim_start()),
        (Some(spec), Some((second, _))) => {
            (Vec::new(), spec.subcommands.iter().find(|sub| sub.short_name() == second).or(Some(spec)))
        }
        (spec, _) => (Vec::new(), spec),
    }
}

fn name(spec: &Spec) -> String {
    spec.name.replace('|', " ").to_uppercase()
}

fn facts(language: Language, spec: &Spec) -> Vec<String> {
    let count = spec.arity.unsigned_abs().saturating_sub(spec.name.split('|').count() as u32);
    let arguments = plural(count.into(), "argument");
    let mut facts = vec![match spec.arity {
        ..0 => tr!(language, "{arguments} or more", "至少 {count} 个参数"),
        _ => tr!(language, "{arguments}", "{count} 个参数"),
    }];
    let flags = [
        (Flags::WRITE, language.pick("writes", "写入")),
        (Flags::READONLY, language.pick("only reads", "只读")),
        (Flags::BLOCKING, language.pick("may block", "可能阻塞")),
        (Flags::ADMIN, language.pick("administration", "管理")),
    ];
    facts.extend(flags.iter().filter(|(flag, _)| spec.flags.has(*flag)).map(|(_, text)| text.to_string()));
    facts.push(spec.complexity.into());
    facts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_subcommands_are_completed() {
        let first = |line| lookup(line).0.first().map(|spec| spec.name);
        assert_eq!(
            [first("hGe"), first("client lis"), first(""), first("get ")],
            [Some("hget"), Some("client|list"), None, None]
        );
        let chosen = |line| lookup(line).1.map(|spec| spec.name);
        assert_eq!(
            [chosen("get "), chosen("SET a b"), chosen("client kill i")],
            [Some("get"), Some("set"), Some("client|kill")]
        );
    }
}
