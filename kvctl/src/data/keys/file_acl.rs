//! Copies the extended attributes that decide who may read a file: its ACL and its SELinux label.
//!
//! With an ACL, the group bits of the mode are its mask. Copying only the mode would grant that mask to the group.

use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};
use rustix::io::Errno;

const ACCESS_ATTRIBUTES: [&str; 3] = ["security.selinux", "system.nfs4_acl", "system.posix_acl_access"];
/// Linux's limit on the size of an attribute.
const MAX_ATTRIBUTE_BYTES: usize = 64 * 1024;

/// Gives `to` the attributes of `from`, and removes an ACL that `to` has inherited from its directory.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for name in ACCESS_ATTRIBUTES {
        let desired = read(from, name)?;
        if desired == read(to, name)? {
            continue;
        }
        let copied = match desired {
            Some(value) => setxattr(to, name, &value, XattrFlags::empty()),
            None => removexattr(to, name),
        };
        copied.map_err(|error| io::Error::other(format!("cannot keep its attribute {name}: {error}")))?;
    }
    Ok(())
}

fn read(path: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut value = vec![0; MAX_ATTRIBUTE_BYTES];
    match getxattr(path, name, &mut value[..]) {
        Ok(length) => Ok(Some(value[..length].to_vec())),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::data::keys::output_file;

    const ACL: &str = "system.posix_acl_access";

    /// The kernel's encoding of `u::rw,u:ID:r,g::-,m::r,o::-` for this process's user, which every namespace maps.
    fn acl_with_a_reader() -> Vec<u8> {
        let user = nix::unistd::geteuid().as_raw();
        let entries = [(1_u16, 6_u16, u32::MAX), (2, 4, user), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
        let encoded =
            entries.map(|(tag, mode, id)| [&tag.to_le_bytes()[..], &mode.to_le_bytes(), &id.to_le_bytes()].concat());
        [2_u32.to_le_bytes().to_vec(), encoded.concat()].concat()
    }

    #[test]
    fn a_replaced_file_keeps_its_acl_and_inherits_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let [shared, private] = ["shared", "private"].map(|name| dir.path().join(name));
        for path in [&shared, &private] {
            fs::write(path, "old").expect("written");
        }
        let acl = acl_with_a_reader();
        if setxattr(&shared, ACL, &acl, XattrFlags::empty()) == Err(Errno::NOTSUP) {
            return testkit::skip("a file system with ACLs");
        }
        for replace in [output_file::write, output_file::replace_atomically] {
            replace(&shared, b"new").expect("replaced");
            assert_eq!(read(&shared, ACL).expect("readable").as_ref(), Some(&acl));
        }
        setxattr(dir.path(), "system.posix_acl_default", &acl, XattrFlags::empty()).expect("a default ACL");
        for replace in [output_file::write, output_file::replace_atomically] {
            replace(&private, b"new").expect("replaced");
            assert_eq!(read(&private, ACL).expect("readable"), None);
        }
    }
}
