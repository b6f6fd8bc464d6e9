//! Certificates for tests.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::sync::atomic::{AtomicU32, Ordering};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};

use super::{TlsError, TlsSettings};

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, as PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

/// The fields of a certificate that is valid now.
pub fn fields(common_name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut fields = CertificateParams::new(hosts).unwrap();
    fields.distinguished_name = DistinguishedName::new();
    fields.distinguished_name.push(DnType::CommonName, common_name);
    fields
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut fields = fields(name, &[]);
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(fields, KeyPair::generate().unwrap()).unwrap())
    }

    /// A certificate that does not claim to be an authority, although its key can sign.
    pub fn self_signed(name: &str) -> Self {
        let fields = fields(name, &[name]);
        Self(CertifiedIssuer::self_signed(fields, KeyPair::generate().unwrap()).unwrap())
    }

    /// An issuer with these fields, whose certificate this authority has signed.
    pub fn subordinate(&self, fields: CertificateParams) -> Self {
        Self(CertifiedIssuer::signed_by(fields, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// The authority's own certificate and key.
    pub fn own(&self) -> Issued {
        Issued { certificate: self.pem(), key: self.0.key().serialize_pem() }
    }

    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Issued {
        self.sign(&fields(common_name, hosts))
    }

    /// A certificate that expired at the start of 2020.
    pub fn issue_expired(&self, common_name: &str, hosts: &[&str]) -> Issued {
        let mut fields = fields(common_name, hosts);
        fields.not_after = rcgen::date_time_ymd(2020, 1, 1);
        self.sign(&fields)
    }

    pub fn sign(&self, fields: &CertificateParams) -> Issued {
        let key = KeyPair::generate().unwrap();
        Issued {
            certificate: fields.signed_by(&key, &self.0).unwrap().pem(),
            key: key.serialize_pem(),
        }
    }

    /// Settings that trust this authority, with a key if there is one, and with `more`.
    pub fn settings(&self, own: Option<&Issued>, more: &[(&str, &str)]) -> TlsSettings {
        let trusted = self.pem();
        let mut all = more.to_vec();
        all.push(("ssl.truststore.certificates", &trusted));
        if let Some(own) = own {
            all.push(("ssl.keystore.certificate.chain", &own.certificate));
            all.push(("ssl.keystore.key", &own.key));
        }
        read(&all).unwrap()
    }
}

pub fn read(settings: &[(&str, &str)]) -> Result<TlsSettings, TlsError> {
    TlsSettings::read(&|name| {
        assert!(super::SETTINGS.contains(&name), "{name} is not listed");
        settings.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
    })
}

/// A file that is deleted with this value.
pub struct StoreFile(pub String);

impl StoreFile {
    pub fn new(content: impl AsRef<[u8]>) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "millrace-store-{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let file = Self(std::env::temp_dir().join(name).display().to_string());
        file.write(content);
        file
    }

    pub fn write(&self, content: impl AsRef<[u8]>) {
        std::fs::write(&self.0, content).unwrap();
    }
}

impl Drop for StoreFile {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

impl Issued {
    /// The content of a key store.
    pub fn pem(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}
