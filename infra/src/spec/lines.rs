//! Maps the path of each YAML value to its line number, without validating anything.
//!
//! serde_yaml keeps no positions, so the text is parsed again for its events. Values after a syntax error get the line
//! of their nearest known ancestor.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser};

/// Longer paths are cut, because every item of a collection repeats its path. No valid path comes close.
pub(super) const MAX_PATH_BYTES: usize = 512;

/// The 1-based line number of each value, by path, for example `zones[1].name`.
#[derive(Clone)]
pub(super) struct LineIndex {
    line_numbers: BTreeMap<String, usize>,
}

/// A YAML collection whose end has not been reached.
struct Collection {
    path: String,
    next: Position,
}

/// The role of the next node in a collection.
enum Position {
    Item(usize),
    Key,
    Value { path: String },
}

impl Collection {
    /// Returns the mapping or sequence that `event` opens, if it opens one.
    fn opened_by(event: &Event<'_>, path: String) -> Option<Self> {
        match event {
            Event::MappingStart(..) => Some(Self { path, next: Position::Key }),
            Event::SequenceStart(..) => Some(Self { path, next: Position::Item(0) }),
            _ => None,
        }
    }

    /// Returns the path of the node that `event` starts. A key and its value have the same path.
    fn advance(&mut self, event: &Event<'_>) -> String {
        // A mapping alternates between keys and values, so a key comes next unless an arm below says otherwise.
        match std::mem::replace(&mut self.next, Position::Key) {
            Position::Item(index) => {
                self.next = Position::Item(index + 1);
                format!("{}[{index}]", self.path)
            }
            Position::Key => {
                // YAML also allows a collection or an alias as a key. Such a key has no name, and appears as `?`.
                let key: &str = if let Event::Scalar(key, ..) = event { key } else { "?" };
                let path = join_path(&self.path, key);
                self.next = Position::Value { path: path.clone() };
                path
            }
            Position::Value { path } => path,
        }
    }
}

impl LineIndex {
    /// Records the line of every value.
    pub(super) fn of(text: &str) -> Self {
        let mut line_numbers = BTreeMap::new();
        let mut open_collections: Vec<Collection> = Vec::new();
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            if matches!(event, Event::MappingEnd | Event::SequenceEnd) {
                open_collections.pop();
                continue;
            }

            // The root has no parent, and keeps the empty path.
            let mut path = String::new();
            if let Some(parent) = open_collections.last_mut() {
                path = parent.advance(&event);
                path.truncate(path.floor_char_boundary(MAX_PATH_BYTES));
                // A key and its value have the same path, and the key's line is the one to keep.
                line_numbers.entry(path.clone()).or_insert(span.start.line());
            }

            if let Some(collection) = Collection::opened_by(&event, path) {
                open_collections.push(collection);
            }
        }
        Self { line_numbers }
    }

    /// The line of a value, or of its nearest ancestor; 0 if there is none.
    pub(super) fn line(&self, path: &str) -> usize {
        let mut path = path;
        loop {
            if let Some(line) = self.line_numbers.get(path) {
                return *line;
            }
            match path.rfind(['.', '[']) {
                Some(cut) => path = &path[..cut],
                None => return 0,
            }
        }
    }
}

pub(super) fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_lookup_finds_block_values_or_nearest_ancestor() {
        let text =
            "# head\ncluster: x\nzones:\n- a\n- name: b\n  nodes: 2\nports:\n  api: 1\n  peer: 2\nflow: [1, 2]\n";
        let lines = LineIndex::of(text);
        for (path, line) in [
            ("cluster", 2),
            ("zones", 3),
            ("zones[0]", 4),
            ("zones[1]", 5),
            ("zones[1].name", 5),
            ("zones[1].nodes", 6),
            ("ports.peer", 9),
            ("flow[1]", 10),
            ("zones[0].nodes", 4),
            ("absent", 0),
        ] {
            assert_eq!(lines.line(path), line, "{path}");
        }
    }

    #[test]
    fn line_lookup_handles_indented_lists() {
        let lines =
            LineIndex::of("zones:\n    - name: a\n      nodes: 1\n\n    - nodes: 3\n      name: b\nreplicas: 3\n");
        assert_eq!(
            ["zones[0].nodes", "zones[1]", "zones[1].name", "replicas"].map(|path| lines.line(path)),
            [3, 5, 6, 7]
        );
    }

    #[test]
    fn flow_values_have_a_line() {
        let lines = LineIndex::of("zones:\n- name: 1.10 # note\n- {nodes: 1,\n   name: 1.20}\n");
        assert_eq!(lines.line("zones[1].name"), 4);
    }
}
