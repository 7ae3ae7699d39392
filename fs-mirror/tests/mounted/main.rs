//! The file system mounted for real over a directory, alone (no secondary), used by ordinary programs.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cache;
mod fixture;
mod full_disk;
mod mounts;
mod programs;

use fixture::Mounted;
