//! Memory for the rows and short values of a table. It is allocated in large blocks and freed all at once.
//!
//! A block never moves or grows, so no write has to copy what the table holds already.

const BLOCK_BYTES: usize = 64 << 10;

/// A byte range in an [`Arena`].
#[derive(Clone, Copy, Default)]
pub(super) struct Span {
    block: u32,
    start: u32,
    length: u32,
}

impl Span {
    pub(super) fn len(self) -> usize {
        self.length as usize
    }

    fn range(self) -> std::ops::Range<usize> {
        self.start as usize..self.start as usize + self.len()
    }
}

#[derive(Default)]
pub(super) struct Arena(Vec<Vec<u8>>);

impl Arena {
    pub(super) fn push(&mut self, bytes: &[u8]) -> Span {
        let Self(blocks) = self;
        let fits_in_last_block = blocks.last().is_some_and(|block| block.capacity() - block.len() >= bytes.len());
        if !fits_in_last_block {
            blocks.push(Vec::with_capacity(BLOCK_BYTES.max(bytes.len())));
        }

        let last = blocks.len() - 1;
        let start = blocks[last].len();
        blocks[last].extend_from_slice(bytes);
        let to_u32 = super::entry::length_u32;
        Span { block: to_u32(last), start: to_u32(start), length: to_u32(bytes.len()) }
    }

    pub(super) fn get(&self, span: Span) -> &[u8] {
        &self.0[span.block as usize][span.range()]
    }

    pub(super) fn get_mut(&mut self, span: Span) -> &mut [u8] {
        &mut self.0[span.block as usize][span.range()]
    }
}
