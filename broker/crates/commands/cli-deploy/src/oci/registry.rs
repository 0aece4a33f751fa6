//! One repository of a registry, by the OCI Distribution Specification and Docker's token authentication.
//!
//! Everything that it returns has been compared with its digest. Credentials are read only when the registry asks for
//! them, and a server to which the registry redirects cannot ask.

use super::artifact::MANIFEST;
use super::challenge::Challenge;
use super::credentials::{Credentials, DOCKER_HUB, text_at};
use super::transport::{Call, Reply, Transport, is_loopback};
use millrace_files::oci::{OciReference, parse_digest};
use millrace_http_client::StatusCode;
use millrace_http_client::header::WWW_AUTHENTICATE;
use millrace_model::ContentHash;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use url::{Url, form_urlencoded};

/// A registry reports a manifest of another type as missing. With these types, the error can say what the tag is.
const MANIFESTS: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json";

/// What a command does with a repository.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Pull,
    Push,
}

/// A client for the artifact that one reference names.
pub(super) struct Registry<'a> {
    reference: &'a OciReference,
    transport: Transport,
    /// The URL of the repository, with a slash at its end.
    base: Url,
    /// The rights that a token needs.
    scope: String,
    /// The value of the header `Authorization`, once the registry has asked for one.
    authorization: Option<String>,
    has_credentials: bool,
}

impl<'a> Registry<'a> {
    pub(crate) fn open(reference: &'a OciReference, access: Access) -> Result<Self, String> {
        let (host, repository) = endpoint(reference);
        let root = |scheme: &str| {
            Url::parse(&format!("{scheme}://{host}/v2/")).map_err(|error| format!("the host is invalid: {error}"))
        };
        let secure = root("https")?;
        let plain = root("http")?;
        let mut transport = Transport::new(&secure);
        // A port with TLS answers plain HTTP with status 400, or not at all.
        let is_plain = is_loopback(&plain)
            && transport
                .send(&Call::new("GET", plain.clone()), None)
                .is_ok_and(|it| it.status != StatusCode::BAD_REQUEST);
        let base = below(if is_plain { &plain } else { &secure }, &format!("{repository}/"));
        let scope = match access {
            Access::Pull => format!("repository:{repository}:pull"),
            Access::Push => format!("repository:{repository}:pull,push"),
        };
        Ok(Self { reference, transport, base, scope, authorization: None, has_credentials: false })
    }

    /// Downloads the manifest. A digest in the reference takes precedence over its tag.
    pub(crate) fn manifest(&mut self) -> Result<Vec<u8>, String> {
        let OciReference { tag, digest, .. } = self.reference;
        let name = digest.map(|digest| format!("sha256:{digest}")).or_else(|| tag.clone()).unwrap_or_default();
        let url = below(&self.base, &format!("manifests/{name}"));
        let reply = self.fetch(&Call { accept: MANIFESTS, ..Call::new("GET", url) })?;
        digest.or_else(|| stated_digest(&reply)).map_or(Ok(()), |digest| verify("manifest", &reply.body, digest))?;
        Ok(reply.body)
    }

    /// Downloads a blob.
    pub(crate) fn blob(&mut self, digest: ContentHash, size: usize) -> Result<Vec<u8>, String> {
        let url = below(&self.base, &format!("blobs/sha256:{digest}"));
        let blob = self.fetch(&Call { blob_size: Some(size), ..Call::new("GET", url) })?.body;
        verify("layer", &blob, digest)?;
        if blob.len() != size {
            return Err(format!("the layer has {} bytes, but its manifest says {size}; push it again", blob.len()));
        }
        Ok(blob)
    }

    /// Uploads a blob, unless the repository has it.
    pub(crate) fn put_blob(&mut self, blob: &[u8]) -> Result<(), String> {
        let digest = format!("sha256:{}", ContentHash::of(blob));
        let stored = Call::new("HEAD", below(&self.base, &format!("blobs/{digest}")));
        if self.send(&stored)?.status.is_success() {
            return Ok(());
        }
        let start = Call::new("POST", below(&self.base, "blobs/uploads/"));
        let mut url = self.fetch(&start)?.location()?;
        url.query_pairs_mut().append_pair("digest", &digest);
        let body = Some(("application/octet-stream", blob));
        self.fetch(&Call { body, blob_size: Some(blob.len()), ..Call::new("PUT", url) }).map(drop)
    }

    /// Uploads the manifest, under the tag of the reference if it has one.
    pub(crate) fn put_manifest(&mut self, manifest: &[u8]) -> Result<(), String> {
        let name = self.reference.tag.clone().unwrap_or_else(|| format!("sha256:{}", ContentHash::of(manifest)));
        let url = below(&self.base, &format!("manifests/{name}"));
        let reply = self.fetch(&Call { body: Some((MANIFEST, manifest)), ..Call::new("PUT", url) })?;
        stated_digest(&reply).map_or(Ok(()), |digest| verify("manifest", manifest, digest))
    }

    /// Sends a request that must succeed.
    fn fetch(&mut self, call: &Call<'_>) -> Result<Reply, String> {
        let reply = self.send(call)?;
        if reply.status.is_success() { Ok(reply) } else { Err(self.refusal(&reply)) }
    }

    /// Sends a request. If the registry asks for a login, as it also does when a token has expired, sends it once more.
    fn send(&mut self, call: &Call<'_>) -> Result<Reply, String> {
        let reply = self.transport.send(call, self.authorization.as_deref().map(|value| (&self.base, value)))?;
        if reply.status != StatusCode::UNAUTHORIZED || reply.url.origin() != self.base.origin() {
            return Ok(reply);
        }
        let offered = reply.headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let challenge = Challenge::choose(&Vec::from_iter(offered).join(","))
            .ok_or_else(|| format!("{}, and offers neither Basic nor Bearer authentication", reply.describe()))?;
        let credentials = Credentials::of_docker(&self.reference.host)?;
        self.has_credentials = credentials.is_some();
        let authorization = match (challenge, credentials) {
            (Challenge::Bearer(parameters), credentials) => self.token(&parameters, credentials.as_ref())?,
            (Challenge::Basic, Some(Credentials::Basic(value))) => value,
            (Challenge::Basic, _) => return Err(self.refusal(&reply)),
        };
        let reply = self.transport.send(call, Some((&self.base, authorization.as_str())));
        self.authorization = Some(authorization);
        reply
    }

    /// Gets a token from the service that a challenge names. Returns the value of the header `Authorization`.
    fn token(
        &mut self,
        challenge: &BTreeMap<String, String>,
        credentials: Option<&Credentials>,
    ) -> Result<String, String> {
        let realm = challenge.get("realm").and_then(|realm| Url::parse(realm).ok());
        let realm = realm.ok_or("the registry asks for a token, but names no valid URL of a token service")?;
        let asked = challenge.get("scope").into_iter().flat_map(|scopes| scopes.split_whitespace());
        let scopes = BTreeSet::from_iter(asked.chain([self.scope.as_str()]));
        let service = challenge.get("service").map(|service| ("service", service.as_str()));
        let reply = if let Some(Credentials::RefreshToken(token)) = credentials {
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(service)
                .append_pair("scope", &Vec::from_iter(scopes).join(" "))
                .append_pair("grant_type", "refresh_token")
                .append_pair("client_id", "millrace")
                .append_pair("refresh_token", token)
                .finish();
            let body = Some(("application/x-www-form-urlencoded", form.as_bytes()));
            self.transport.send(&Call { body, ..Call::new("POST", realm) }, None)?
        } else {
            let mut url = realm.clone();
            url.query_pairs_mut().extend_pairs(service).extend_pairs(scopes.into_iter().map(|scope| ("scope", scope)));
            let password = match credentials {
                Some(Credentials::Basic(value)) => Some((&realm, value.as_str())),
                _ => None,
            };
            self.transport.send(&Call::new("GET", url), password)?
        };
        if !reply.status.is_success() {
            return Err(format!("the token service {}", self.refusal(&reply)));
        }
        let answer: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let token = text_at(&answer, "token").or_else(|| text_at(&answer, "access_token"));
        let token = token.ok_or_else(|| format!("the token service {} without a token", reply.describe()))?;
        Ok(format!("Bearer {token}"))
    }

    /// Describes a response that is no success, with the next step.
    fn refusal(&self, reply: &Reply) -> String {
        let host = &self.reference.host;
        let next = match reply.status.as_u16() {
            401 | 403 if self.has_credentials => {
                format!("check the repository and your rights on it, or run `docker login {host}` again")
            }
            401 | 403 => format!("Docker has no credentials for this registry, so run `docker login {host}`"),
            404 => "check the repository, and the tag or digest".to_owned(),
            429 | 500.. => "try again later".to_owned(),
            _ => "check that this is an OCI registry that accepts artifacts".to_owned(),
        };
        format!("{}; {next}", reply.describe())
    }
}

/// Returns the host and the repository of the requests. Only for Docker Hub do they differ from the reference.
fn endpoint(OciReference { host, repository, .. }: &OciReference) -> (&str, String) {
    if !DOCKER_HUB.contains(&host.as_str()) {
        return (host.as_str(), repository.clone());
    }
    let namespace = if repository.contains('/') { "" } else { "library/" };
    ("registry-1.docker.io", format!("{namespace}{repository}"))
}

fn below(base: &Url, path: &str) -> Url {
    let mut url = base.clone();
    url.set_path(&format!("{}{path}", base.path()));
    url
}

/// Returns the digest of a manifest according to the registry, which need not state one.
fn stated_digest(reply: &Reply) -> Option<ContentHash> {
    parse_digest(reply.header("docker-content-digest")?)
}

fn verify(what: &str, bytes: &[u8], expected: ContentHash) -> Result<(), String> {
    let found = ContentHash::of(bytes);
    if found == expected {
        return Ok(());
    }
    Err(format!(
        "the {what} has the digest sha256:{found} instead of sha256:{expected}; the registry or a proxy has changed \
         it, so ask its operator"
    ))
}
