//! Certificate authorities, for X.509 and for SSH.

mod authority;
mod certificate;
mod expiring;
mod issuer;
mod ssh;

pub use self::authority::{
    AuthorityKey, AuthorityValidity, Constraints, IpRange, NewCsrRequest, PkiCsr, PkiIntermediate, PkiRoot,
    RootRequest, SignIntermediateRequest,
};
pub use self::certificate::{
    CertificateFormat, CsrFields, Encoding, ExportedKey, IssuerReference, KeyAlgorithm, KeyEncoding, KeyName,
    NameFields, NewKey, Organization, OtherNames, PkiCertificate, PkiLeaf, SignedCertificate, UsageFields,
    ValidityFields,
};
pub use self::expiring::{
    ExpiringRequest, PkiExpiring, PkiExpiringCertificate, PkiExpiringIssuer, PkiFailingRole,
};
pub use self::issuer::{
    ImportIssuersRequest, NotAfterBehavior, PkiCluster, PkiDefaultIssuer, PkiIssuer, PkiIssuerInfo,
    PkiPublicIssuer, PkiUrls, UrlLists,
};
pub use self::ssh::{
    SshCertificateFields, SshCertificateType, SshHost, SshIssuer, SshOtp, SshOtpRequest, SshSignRequest,
    SshSignedKey,
};
