//! SHA-256 of whole files. On processors without SHA instructions it takes most of the time of a backup, and aws-lc is
//! much faster there than the crate `sha2`.

use aws_lc_rs::digest::{Context, SHA256};

/// A hash that is being computed.
#[derive(Clone)]
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The hash of the bytes so far.
    pub fn sum(&self) -> [u8; 32] {
        let mut sum = [0; 32];
        sum.copy_from_slice(self.0.clone().finish().as_ref());
        sum
    }
}
