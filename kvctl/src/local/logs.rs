//! `kvctl logs` on this machine: reads the end of each node's log file, and can follow it.
//!
//! After a rotation the rest of the older file is read first.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use infra::topology::NodeName;
use kvnode_runtime::{clock, log_file};

use super::target::load_existing;
use crate::error::CommandError;
use crate::lifecycle::logs::{LogLine, LogOptions, LogSink, parse_line, selected_nodes};
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Bytes read from the end of each log at first, which is tens of thousands of lines.
const TAIL_BYTES: u64 = 4 * 1024 * 1024;
/// Poll interval of `--follow`: responsive for a reader, and cheap for the machine.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// An incremental reader of one node's log file.
struct LogTail {
    node: NodeName,
    path: PathBuf,
    /// The inode of the file that `position` refers to.
    inode: u64,
    position: u64,
    /// Maximum number of bytes per read.
    window: u64,
    buffer: Vec<u8>,
    last_timestamp: String,
}

/// Sends the nodes' log lines to `sink`.
///
/// # Errors
/// There is no such cluster or node.
pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    logs: &LogOptions,
    sink: LogSink<'_>,
) -> Result<(), CommandError> {
    let (dir, _, topology) = load_existing(session, request)?;
    let nodes = selected_nodes(logs, topology.nodes().iter().map(|node| &node.name), topology.cluster())?;
    // Audit lines are rare, so the search covers all of the current and the rotated file, with a margin.
    let whole_log_bytes = 2 * log_file::MAX_LOG_BYTES + TAIL_BYTES;
    let window = if logs.audit { whole_log_bytes } else { TAIL_BYTES };
    let mut sources: Vec<LogTail> = nodes.iter().map(|name| LogTail::new(name, dir.log_file(name), window)).collect();

    let mut read_new_lines =
        || read_all(&mut sources).into_iter().filter(|line| logs.matches(line)).collect::<Vec<LogLine>>();
    let mut lines = read_new_lines();
    let tail_start = lines.len().saturating_sub(logs.tail);
    lines.drain(..tail_start);

    if logs.follow {
        // Ctrl-C is the normal way to stop following, so it prints no message.
        session.interruption.end_quietly();
    }
    loop {
        lines.iter().try_for_each(sink)?;
        if !logs.follow {
            return Ok(());
        }
        clock::sleep(FOLLOW_INTERVAL).await;
        lines = read_new_lines();
    }
}

/// Returns the new lines of all logs, sorted by time.
fn read_all(sources: &mut [LogTail]) -> Vec<LogLine> {
    let mut lines: Vec<LogLine> = sources.iter_mut().flat_map(LogTail::read).collect();
    // The sort is stable, so a node's lines with equal timestamps keep their order.
    lines.sort_by(|left, right| left.at.cmp(&right.at));
    lines
}

impl LogTail {
    /// Starts `window` bytes before the end of a log, in the rotated file (see `log_file`) if the current one is
    /// shorter.
    fn new(node: &NodeName, path: PathBuf, window: u64) -> Self {
        let inode_and_length =
            |path: &Path| std::fs::metadata(path).map(|file| (file.ino(), file.len())).unwrap_or_default();
        let (current_inode, length) = inode_and_length(&path);
        let (rotated_inode, rotated_length) = inode_and_length(&log_file::rotated_path(&path));

        let missing = window.saturating_sub(length);
        let (inode, position) = if missing > 0 && rotated_length > 0 {
            (rotated_inode, rotated_length.saturating_sub(missing))
        } else {
            (current_inode, length.saturating_sub(window))
        };
        Self { node: node.clone(), path, inode, position, window, buffer: Vec::new(), last_timestamp: String::new() }
    }

    /// Returns the complete lines written since the last call. A missing or unreadable file yields none.
    fn read(&mut self) -> Vec<LogLine> {
        let Ok(file) = File::open(&self.path) else { return Vec::new() };
        let (current_inode, length) = file.metadata().map(|file| (file.ino(), file.len())).unwrap_or_default();
        if current_inode != self.inode {
            // The log was rotated, so the rest of the previous file comes first.
            self.buffer_rest_of_rotated_file();
            self.inode = current_inode;
            self.position = 0;
        }
        if length < self.position {
            // The file was truncated, so start again.
            self.position = 0;
            self.buffer = Vec::new();
        }

        self.fill_buffer(file);
        self.take_complete_lines()
    }

    /// Does nothing unless the rotated file is the one that was being read.
    fn buffer_rest_of_rotated_file(&mut self) {
        let rotated = File::open(log_file::rotated_path(&self.path));
        let is_previous_file = |rotated: &File| rotated.metadata().is_ok_and(|metadata| metadata.ino() == self.inode);
        if let Some(rotated) = rotated.ok().filter(is_previous_file) {
            self.fill_buffer(rotated);
        }
    }

    /// Removes the complete lines from the buffer and parses them. An unfinished last line stays.
    fn take_complete_lines(&mut self) -> Vec<LogLine> {
        let Some(end) = self.buffer.iter().rposition(|byte| *byte == b'\n') else { return Vec::new() };
        let complete_lines: Vec<u8> = self.buffer.drain(..=end).collect();
        let text = String::from_utf8_lossy(&complete_lines);
        text.lines().map(|line| parse_line(self.node.as_str(), &mut self.last_timestamp, line)).collect()
    }

    /// Appends the file's content after `position` to the buffer.
    fn fill_buffer(&mut self, mut file: File) {
        let mut bytes = Vec::new();
        if file.seek(SeekFrom::Start(self.position)).is_ok() && file.take(self.window).read_to_end(&mut bytes).is_ok() {
            self.position += bytes.len() as u64;
            self.buffer.append(&mut bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn lines_are_merged_by_time_and_partial_lines_buffered() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = |name: &str| dir.path().join(name);
        let write = |name: &str, text: &str| {
            let mut file = File::options().create(true).append(true).open(path(name)).expect("opened");
            file.write_all(text.as_bytes()).expect("written");
        };
        write(
            "a1",
            "{\"timestamp\":\"2026-01-01T00:00:02Z\",\"level\":\"INFO\",\"fields\":{\"message\":\"two\",\"n\":2}}\npanic\n{\"time",
        );
        write("b1", "{\"timestamp\":\"2026-01-01T00:00:01Z\",\"level\":\"WARN\",\"fields\":{\"message\":\"one\"}}\n");
        let name = |text: &str| text.parse::<NodeName>().expect("a name");
        let mut sources =
            [LogTail::new(&name("a1"), path("a1"), TAIL_BYTES), LogTail::new(&name("b1"), path("b1"), TAIL_BYTES)];
        let nodes: Vec<_> = read_all(&mut sources).into_iter().map(|line| (line.node, line.at)).collect();
        let expected = [("b1", "01Z"), ("a1", "02Z"), ("a1", "02Z")];
        assert_eq!(nodes.len(), 3);
        for ((node, at), (expected_node, end)) in nodes.iter().zip(expected) {
            assert!(node == expected_node && at.ends_with(end), "{node} {at}");
        }
        assert_eq!(read_all(&mut sources), []);
        write("a1", "stamp\":\"2026-01-01T00:00:03Z\"}\n");
        assert_eq!(read_all(&mut sources).len(), 1);
    }

    #[test]
    fn rotated_log_is_read_to_its_end() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("log");
        let rotate = |text: &str| {
            std::fs::rename(&path, log_file::rotated_path(&path)).expect("renamed");
            std::fs::write(&path, text).expect("written");
        };
        std::fs::write(&path, "one\n").expect("written");
        rotate("two\n");
        let mut source = LogTail::new(&"a1".parse().expect("a name"), path.clone(), TAIL_BYTES);
        let mut texts = || source.read().into_iter().map(|line| line.text).collect::<Vec<_>>();
        assert_eq!(texts(), ["one", "two"]);
        let mut file = File::options().append(true).open(&path).expect("opened");
        file.write_all(b"three\nfo").expect("written");
        assert_eq!(texts(), ["three"]);
        file.write_all(b"ur\n").expect("written");
        rotate("five\n");
        assert_eq!(texts(), ["four", "five"]);
    }
}
