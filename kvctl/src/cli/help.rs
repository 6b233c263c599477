//! Groups the top-level commands by task in `kvctl --help`.
//!
//! clap has one heading for all subcommands. So it renders their list alone, which keeps its wrapping and styles, and
//! the list becomes part of the help template. The list stays one paragraph, for scripts that read it.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Operate a cluster", &["cluster", "verify", "rolling-restart", "node", "ring", "repair", "compact", "context"]),
    ("Work with data", &["kv", "lock", "tfstate", "consul-proxy", "backup", "restore", "mirror"]),
    ("Observe and test", &["top", "dashboard", "logs", "doctor", "monitoring", "bench", "drill"]),
    ("Manage access", &["token", "certs"]),
    ("Work with infrastructure tools", &["terraform", "aws", "inventory", "compare"]),
    ("Get help", &["explain", "completions", "man", "help"]),
];

/// Returns the grammar with a grouped help text. It parses the same command lines.
pub(super) fn group_commands(grammar: Command) -> Command {
    let text = render_grouped_list(&grammar);
    // The template already lists the commands, so they are hidden to keep `{all-args}` from repeating them.
    let template = format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{text}\n{{all-args}}{{after-help}}");
    grammar
        .help_template(template)
        .override_usage("kvctl [OPTIONS] <COMMAND>")
        .mut_subcommands(|command| command.hide(true))
}

/// Renders the list of commands in the order of `GROUPS`, with a title above each group.
fn render_grouped_list(grammar: &Command) -> String {
    let order: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    let mut list = grammar.clone().help_template("{subcommands}").mut_subcommands(|command| {
        let position = order.iter().position(|name| *name == command.get_name());
        command.display_order(position.unwrap_or(order.len()))
    });

    let style = *grammar.get_styles().get_header();
    let mut text = format!("{style}Commands:{style:#}\n");
    // The rendered entries follow `order`. Each group's title goes above the entry of its first command.
    let mut names = order.iter();
    for line in list.render_help().ansi().to_string().lines() {
        let is_wrapped_description = line.starts_with("   ");
        let entry_name = if is_wrapped_description { None } else { names.next() };
        if let Some(name) = entry_name
            && let Some((title, _)) = GROUPS.iter().find(|(_, members)| members.first() == Some(name))
        {
            text.push_str(&format!(" {style}{title}:{style:#}\n"));
        }
        text.push_str(line);
        text.push('\n');
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let visible = crate::cli::grammar().get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
