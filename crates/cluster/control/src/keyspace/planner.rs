//! Gives the plans of `smr-planning` this node's keyspace and data key.

use std::sync::Arc;

use smr_keyspace::{Raw, RowKey};
use smr_pki::{DataKey, SecretBytes, WebCertificate};
use smr_planning::{
    CertificateFacts, Cipher, Error as PlanError, KnownNodes, ObjectSnapshot, Planner, Rows,
};
use smr_state::{KeyValue, RangeOutcome, RangeQuery, Revision};

use crate::{Control, Error};

impl Control {
    /// Returns a planner that reads the local copy as it is.
    pub(crate) fn planner(&self) -> Planner<'_> {
        Planner {
            rows: self,
            cipher: self.cipher(),
            node_id: self.node_id(),
            node_name: self.node_name(),
            now: self.now(),
        }
    }
}

impl Rows for Control {
    fn range(&self, query: RangeQuery) -> Result<RangeOutcome, PlanError> {
        self.scan(query).map_err(source)
    }

    fn revision(&self) -> Revision {
        self.revision()
    }

    fn get(&self, key: &RowKey<Raw>) -> Result<Option<KeyValue>, PlanError> {
        self.raw_row(key).map_err(source)
    }

    fn objects(&self, _: &dyn Cipher) -> Result<ObjectSnapshot, PlanError> {
        self.stored_objects().map_err(source)
    }

    fn nodes(&self) -> Result<Arc<KnownNodes>, PlanError> {
        self.known_nodes().map_err(source)
    }
}

/// A data key as the [`Cipher`] of records.
pub struct DataCipher(pub Arc<DataKey>);

impl Cipher for DataCipher {
    fn encrypt(&self, key: &str, plain: &[u8]) -> Result<String, PlanError> {
        let encrypted = self.0.encrypt(key, plain);
        encrypted.map_err(|error| source(Error::Encryption { key: key.to_owned(), source: error }))
    }

    fn decrypt(&self, key: &str, encrypted: &str) -> Result<SecretBytes, PlanError> {
        let plain = self.0.decrypt(key, encrypted);
        plain.map_err(|error| source(Error::Encryption { key: key.to_owned(), source: error }))
    }

    fn fingerprint(&self, label: &str, bytes: &[u8]) -> String {
        self.0.fingerprint(label, bytes)
    }

    fn read_certificate(&self, chain: &[u8], key: &[u8]) -> Result<CertificateFacts, String> {
        let read = WebCertificate::from_pem((chain, "`certificate`"), (key, "`privateKey`"));
        let read = read.map_err(|error| error.to_string())?;
        Ok(CertificateFacts { names: read.names().to_vec(), not_after: read.not_after() })
    }
}

fn source(error: Error) -> PlanError {
    PlanError::Source(Box::new(error))
}
