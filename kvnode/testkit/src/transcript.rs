//! The commands that a document shows with their output, as a test.
//!
//! In a code block, a line that starts with `$ ` is a command, and the lines after it must appear in its output in this
//! order. `...` stands for any text. A command must exit with 0 unless its comment says `exit N`.

use std::fmt::Write as _;
use std::path::Path;

/// A command and the lines that the document shows below it.
pub struct Step {
    pub command: String,
    output: Vec<String>,
}

/// Returns the steps of a code block's contents.
pub fn parse(block: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    // The first line is the rest of the opening fence.
    for line in block.lines().skip(1) {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push(Step { command: command.to_owned(), output: Vec::new() }),
            None if line == "..." || line.is_empty() => {}
            None => steps.last_mut().expect("a command comes first").output.push(line.to_owned()),
        }
    }
    steps
}

/// Returns a shell script that runs what `rewrite` makes of each command, and saves the results in `results`.
pub fn script(steps: &[Step], results: &Path, rewrite: impl Fn(&str) -> String) -> String {
    let mut script = String::new();
    for (index, step) in steps.iter().enumerate() {
        let file = format!("'{}/{index}'", results.display());
        let command = rewrite(&step.command);
        writeln!(script, "{{ {command}\n}} </dev/null >{file}.out 2>&1; echo $? >{file}.exit").expect("a string");
    }
    script
}

/// Compares the results of [`script`] with the document.
pub fn assert_results(steps: &[Step], results: &Path) {
    for (index, Step { command, output: expected }) in steps.iter().enumerate() {
        let read = |suffix| std::fs::read_to_string(results.join(format!("{index}.{suffix}"))).expect("it ran");
        let output = read("out");
        let exit = command.split_once("# exit ").map_or("0", |(_, code)| code);
        assert_eq!(read("exit").trim(), exit, "{command}\n{output}");
        let mut lines = output.lines();
        for line in expected {
            assert!(lines.any(|printed| is_shown_as(printed, line)), "{command} did not print\n{line}\nbut\n{output}");
        }
    }
}

fn is_shown_as(printed: &str, shown: &str) -> bool {
    let Some((start, rest)) = shown.split_once("...") else { return printed == shown };
    let Some(tail) = printed.strip_prefix(start) else { return false };
    (0..=tail.len()).filter_map(|at| tail.get(at..)).any(|end| is_shown_as(end, rest))
}
