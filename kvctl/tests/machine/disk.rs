//! An EBS volume as a loop device, and how it appears inside a machine.
//!
//! It takes the least convenient behaviour that AWS documents: a new volume holds random bytes, and the only name that
//! identifies it is the NVMe link with its serial number.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::host::LabHost;
use crate::lab::{run, try_run};

/// The size of a volume: this many copies of one random block.
const BLOCKS: usize = 256;
const BLOCK_BYTES: usize = 4 << 20;

/// The initial content of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskContent {
    /// The volume holds random bytes.
    Random,
    /// Only the first block holds random bytes, which saves writing the others.
    RandomStart,
    /// Random bytes that happen to look like a partition table.
    PartitionTable,
    /// The volume holds zeros, in a sparse file.
    Zeros,
    /// An ext4 file system whose primary superblock is lost.
    CorruptFileSystem,
}

/// An emulated EBS volume. Dropping it detaches its loop device.
pub(crate) struct LoopDisk {
    pub(crate) id: String,
    device: String,
}

impl LoopDisk {
    pub(crate) fn new(directory: &Path, id: &str, content: DiskContent) -> Self {
        let path = directory.join(id);
        fill(&path, content);
        let device = run(&["losetup", "--find", "--show", path.to_str().expect("a plain path")]);
        Self { id: id.to_owned(), device }
    }

    /// Returns the link that udev creates from the NVMe serial number.
    pub(crate) fn link(&self) -> String {
        format!("/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_{}", self.id.replace('-', ""))
    }

    /// Makes the volume appear in a running machine, as the kernel and udev would.
    pub(crate) fn attach(&self, host: &LabHost) {
        let (device, numbers) = (&self.device, run(&["stat", "--format", "0x%t 0x%T", &self.device]));
        host.run(&format!("mknod {device} b {numbers} && mkdir -p /dev/disk/by-id && ln -s {device} {}", self.link()));
    }

    /// Returns the bind mounts that give a machine the volume at power-on.
    pub(crate) fn binds(&self) -> Vec<String> {
        // Bind the device's own name too, or systemd treats the mounted device as removed.
        vec![self.device.clone(), format!("{}:{}", self.device, self.link())]
    }

    /// Overwrites the primary superblock of the volume's ext4 file system, which must not be mounted.
    pub(crate) fn erase_superblock(&self) {
        let device = File::options().write(true).open(&self.device).expect("the device");
        device.write_all_at(&[0; 1024], 1024).and_then(|()| device.sync_all()).expect("written");
    }

    /// Returns a checksum of the whole volume.
    pub(crate) fn checksum(&self) -> String {
        run(&["cksum", &self.device])
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        drop(try_run(&["losetup", "--detach", &self.device]));
    }
}

fn fill(path: &Path, content: DiskContent) {
    let mut file = File::create(path).expect("a file");
    file.set_len((BLOCKS * BLOCK_BYTES) as u64).expect("its length");
    let random_blocks = match content {
        DiskContent::Random | DiskContent::PartitionTable => BLOCKS,
        DiskContent::RandomStart => 1,
        DiskContent::Zeros | DiskContent::CorruptFileSystem => 0,
    };
    if random_blocks > 0 {
        let mut block = vec![0; BLOCK_BYTES];
        File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut block)).expect("random bytes");
        // Flushing a whole volume at once stalls every sync on this disk for seconds, so that requests to running
        // nodes time out, also in other tests.
        for _ in 0..random_blocks {
            file.write_all(&block).and_then(|()| file.sync_data()).expect("written");
        }
    }
    match content {
        DiskContent::Random | DiskContent::RandomStart | DiskContent::Zeros => {}
        DiskContent::PartitionTable => {
            // A master boot record with one Linux partition: type, first sector, number of sectors.
            let mut table = [0; 66];
            table[4] = 0x83;
            table[8..12].copy_from_slice(&2048_u32.to_le_bytes());
            table[12..16].copy_from_slice(&65_536_u32.to_le_bytes());
            table[64..].copy_from_slice(&[0x55, 0xaa]);
            file.write_all_at(&table, 446).expect("written");
        }
        DiskContent::CorruptFileSystem => {
            run(&["mkfs.ext4", "-qF", "-L", "kvstore-data", path.to_str().expect("a plain path")]);
            file.write_all_at(&vec![0; BLOCK_BYTES], 0).expect("written");
        }
    }
}
