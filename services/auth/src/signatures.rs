//! Verifies the signatures of ID tokens with `ring`, for which `jsonwebtoken` has no provider of its own.

use jsonwebtoken::{
    Algorithm, DecodingKeyKind,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    signature::{Error, Verifier},
};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_algorithm, _key| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| match key.family() == algorithm.family() {
        true => Ok(Box::new(PublicKey { algorithm: *algorithm, key: key.kind().clone() })),
        false => Err(ErrorKind::InvalidKeyFormat.into()),
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// Makes `jsonwebtoken` use this module. Further calls have no effect.
pub(crate) fn install() {
    PROVIDER.install_default().unwrap_or(());
}

/// A public key with the algorithm that a token names.
struct PublicKey {
    algorithm: Algorithm,
    key: DecodingKeyKind,
}

impl JwtVerifier for PublicKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for PublicKey {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let verified = match &self.key {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.algorithm {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(Error::new()),
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let algorithm: &dyn VerificationAlgorithm = match self.algorithm {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &signature::ED25519,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(algorithm, point).verify(message, signed)
            }
        };
        verified.map_err(|_invalid| Error::new())
    }
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{DecodingKey, crypto::verify, jwk::Jwk};

    use super::*;

    /// The file has one key and one signature of `message` for each algorithm. OpenSSL has made them.
    #[test]
    fn every_algorithm_accepts_only_its_own_signature() {
        install();
        let samples: Vec<(Algorithm, Jwk, String)> =
            serde_json::from_str(include_str!("signatures.json")).expect("JSON");
        assert_eq!(samples.len(), 9);
        for (algorithm, key, signature) in &samples {
            let key = DecodingKey::from_jwk(key).expect("a key");
            assert!(!verify(signature, b"another message", &key, *algorithm).expect("the key fits"));
            for other in samples.iter().map(|sample| sample.0).chain([Algorithm::HS256]) {
                let is_valid = verify(signature, b"message", &key, other).unwrap_or(false);
                assert_eq!(is_valid, other == *algorithm, "{algorithm:?} as {other:?}");
            }
        }
    }
}
