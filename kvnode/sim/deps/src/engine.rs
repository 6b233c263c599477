//! A replacement for `sled`, backed by the rows of the simulated disk.
//!
//! The real file `db` in the engine's directory holds only the number of the simulated store. So moving the directory
//! into quarantine, or deleting it, has the same effect as with the real engine. The file is padded as the store is
//! used, so that a fresh copy is smaller.

use std::io::Write as _;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use bytes::Bytes;
use kvsim_world::disk::{self, Changes};
use kvsim_world::host::Host;

/// A key or a value.
pub struct IVec(Bytes);

impl From<&[u8]> for IVec {
    fn from(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }
}

impl AsRef<[u8]> for IVec {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The errors that the daemon distinguishes.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The disk failed or is full.
    Io(io::Error),
    /// The engine's own structures are corrupt.
    Corruption {},
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::Corruption {} => f.write_str("corruption"),
        }
    }
}

/// The tuning mode, which is ignored.
pub enum Mode {
    /// The only mode that the daemon uses.
    HighThroughput,
}

/// The settings of a store. Only the path has an effect.
#[derive(Default)]
pub struct Config(PathBuf);

macro_rules! ignored_settings {
    ($($name:ident: $type:ty),*) => {$(
        /// Accepts a `sled` setting and ignores it.
        #[must_use]
        pub fn $name(self, _value: $type) -> Self {
            self
        }
    )*};
}

impl Config {
    ignored_settings!(cache_capacity: u64, segment_size: usize, mode: Mode, flush_every_ms: Option<u64>);

    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the engine's directory.
    #[must_use]
    pub fn path(self, directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    /// Opens the store in the configured directory, or creates one.
    pub fn open(&self) -> Result<Db, Error> {
        // sled writes when it opens a store, so opening must fail on a full disk.
        disk::allocate(Host::current(), 1 << 20).map_err(Error::Io)?;
        let file = self.0.join("db");
        let number = fs::read_to_string(&file).ok().and_then(|text| text.trim_end().parse().ok());
        let is_copy = self.0.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"copy-"));
        let engine = disk::Engine::open(Host::current(), number, is_copy);
        if number.is_none() {
            fs::write(&file, engine.number.to_string()).map_err(Error::Io)?;
        }
        Ok(Db { engine, file, marker: is_copy.then(|| self.0.with_extension("complete")) })
    }
}

/// Changes that are applied atomically.
#[derive(Default)]
pub struct Batch(Changes);

impl Batch {
    pub fn insert(&mut self, row: &[u8], value: &[u8]) {
        self.0.push((Bytes::copy_from_slice(row), Some(Bytes::copy_from_slice(value))));
    }

    pub fn remove(&mut self, row: &[u8]) {
        self.0.push((Bytes::copy_from_slice(row), None));
    }
}

/// An open store.
pub struct Db {
    engine: disk::Engine,
    file: PathBuf,
    /// Set for a copy: the marker file that the daemon creates to make this copy the active store.
    marker: Option<PathBuf>,
}

impl Drop for Db {
    fn drop(&mut self) {
        self.promote_if_complete();
    }
}

impl Db {
    /// Directs later faults at this copy once it has become the active store.
    fn promote_if_complete(&self) {
        if self.marker.as_ref().is_some_and(|marker| marker.exists()) {
            self.engine.promote();
        }
    }

    pub fn get(&self, row: &[u8]) -> Result<Option<IVec>, Error> {
        if self.engine.is_unreadable(row) {
            return Err(Error::Corruption {});
        }
        Ok(self.engine.read(|rows| rows.get(row).cloned()).map(IVec))
    }

    pub fn insert(&self, row: &[u8], value: &[u8]) -> Result<(), Error> {
        self.apply_batch(Batch(vec![(Bytes::copy_from_slice(row), Some(Bytes::copy_from_slice(value)))]))
    }

    pub fn remove(&self, row: &[u8]) -> Result<(), Error> {
        self.apply_batch(Batch(vec![(Bytes::copy_from_slice(row), None)]))
    }

    pub fn apply_batch(&self, batch: Batch) -> Result<(), Error> {
        self.engine.write(batch.0).map_err(Error::Io)
    }

    /// Makes all earlier writes durable.
    pub fn flush(&self) -> Result<(), Error> {
        self.promote_if_complete();
        if self.engine.sync().map_err(Error::Io)?.is_power_of_two() {
            let file = fs::OpenOptions::new().append(true).open(&self.file);
            file.and_then(|mut file| file.write_all(&[b' '; 4096])).map_err(Error::Io)?;
        }
        Ok(())
    }

    /// Iterates over the rows in a range. Like sled's iterator, it is not a snapshot.
    pub fn range(
        &self,
        (start, end): (Bound<IVec>, Bound<IVec>),
    ) -> impl Iterator<Item = Result<(IVec, IVec), Error>> + use<> {
        let engine = self.engine;
        let mut start = start.map(|row| row.0);
        let end = end.map(|row| row.0);
        std::iter::from_fn(move || {
            let first = |rows: &disk::Rows| {
                let (row, value) = rows.range((start.clone(), Bound::Unbounded)).next()?;
                Some((row.clone(), value.clone()))
            };
            let (row, value) = engine.read(first)?;
            std::ops::RangeBounds::<Bytes>::contains(&(Bound::Unbounded, end.as_ref()), &row).then_some(())?;
            start = Bound::Excluded(row.clone());
            if engine.is_unreadable(&row) {
                return Some(Err(Error::Corruption {}));
            }
            Some(Ok((IVec(row), IVec(value))))
        })
    }
}
