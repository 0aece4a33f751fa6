//! Requests to an identity provider: for its key set, which can also be a file, and for the login of a browser.

use bytes::Bytes;
use millrace_config::client::HttpUrl;
use millrace_config::kafka_keys::{KeySource, OAuthSettings, ProviderAccess, Proxy};
use millrace_http_client::{Connection, Request, RequestBuilder, StatusCode, full, read_body};
use millrace_login::ProviderRequest;
use millrace_model::{BoxError, Offload};
use millrace_peer::{Dial, PeerStream, TcpDial};
use millrace_secrets::secret_file::read_bearer_token;
use millrace_tls::Client;

const STOPS: &str = "the node stops";
/// Kubernetes offers its keys only in the media type of RFC 7517, and most other providers only as plain JSON.
const KEY_SET: &str = "application/jwk-set+json, application/json, */*;q=0.1";
const TOKEN_FILE: &str = "sasl.oauthbearer.jwks.endpoint.token.location (in [security.oidc]: token-file)";
const OWN_CERTIFICATE: &str = "the option ssl.keystore.location in the sasl.jaas.config of OAUTHBEARER";

/// Returns the key set. A redirect is an error, because it could lead to a host without TLS.
pub(crate) async fn fetch(settings: &OAuthSettings, offload: &dyn Offload) -> Result<Vec<u8>, BoxError> {
    let url = match settings.source.clone() {
        KeySource::File(path) => return Ok(offload.call(move || KeySource::read_file(&path)).await.ok_or(STOPS)??),
        KeySource::Url(url) => url,
    };
    // Kubernetes replaces the token of a pod while it runs.
    let token = match settings.access.token_file.clone() {
        Some(path) => Some(offload.call(move || read_bearer_token(&path)).await.ok_or(STOPS)??),
        None => None,
    };
    let authorization = token.map(|token| format!("Bearer {}", String::from_utf8_lossy(&token.0)));
    match send(ProviderRequest { url, form: None, authorization }, KEY_SET, &settings.access, offload).await? {
        (status, body) if status.is_success() => Ok(body),
        (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), _) => {
            Err(format!("the server answers {status}; it may need a token that it accepts in {TOKEN_FILE}").into())
        }
        (status, _) => Err(format!("the server answers {status}").into()),
    }
}

/// Returns the status and the body of the response. `accepted` has the media types that it may have.
pub(crate) async fn send(
    ProviderRequest { url, form, authorization }: ProviderRequest,
    accepted: &str,
    access: &ProviderAccess,
    offload: &dyn Offload,
) -> Result<(StatusCode, Vec<u8>), BoxError> {
    let stream = connect(&url, access, offload).await?;
    let request = match access.proxy.as_ref().filter(|_| !url.has_tls) {
        Some(proxy) => for_proxy(proxy).uri(format!("http://{}{}", url.authority, url.path)),
        None => Request::builder().uri(&url.path),
    };
    let request = match form {
        Some(_) => request.method("POST").header("content-type", "application/x-www-form-urlencoded"),
        None => request,
    };
    let request = request.header("host", &url.authority).header("accept", accepted);
    let request = authorization.into_iter().fold(request, |request, value| request.header("authorization", value));
    let request = request.header("user-agent", "millrace").body(full(Bytes::from(form.unwrap_or_default())))?;
    let mut connection = Connection::open(stream).await?;
    let response = connection.send(request).await.map_err(|failure| failure.error)?;
    if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        return Err(refused_by_proxy(response.status()));
    }
    let response = read_body(response, KeySource::LARGEST).await?;
    Ok((response.status(), response.into_body().into()))
}

/// Connects to the provider, or for a URL without TLS to the proxy. The trust store is read each time, so it can be replaced while the node runs.
async fn connect(
    url: &HttpUrl,
    access: &ProviderAccess,
    offload: &dyn Offload,
) -> Result<Box<dyn PeerStream>, BoxError> {
    let mut stream = match &access.proxy {
        Some(Proxy { address, .. }) => {
            let dialed = TcpDial.dial(&address.to_string()).await;
            dialed.map_err(|error| format!("the proxy {address} cannot be reached: {error}"))?
        }
        None => TcpDial.dial(&url.address.to_string()).await?,
    };
    if !url.has_tls {
        return Ok(stream);
    } else if let Some(proxy) = &access.proxy {
        stream = tunnel(stream, proxy, &url.address.to_string()).await?;
    }
    let (tls, trusted) = (access.tls.clone(), access.trust_setting);
    let client = offload.call(move || Client::with_names(&tls, trusted, OWN_CERTIFICATE)).await.ok_or(STOPS)??;
    Ok(Box::new(client.connect(&url.address.host, stream).await?))
}

/// Asks a proxy for a connection to an address (RFC 9110, section 9.3.6).
async fn tunnel(stream: Box<dyn PeerStream>, proxy: &Proxy, address: &str) -> Result<Box<dyn PeerStream>, BoxError> {
    let request = for_proxy(proxy).method("CONNECT").uri(address).header("host", address).body(())?;
    Ok(Box::new(millrace_http_client::tunnel(stream, request).await?.map_err(refused_by_proxy)?))
}

fn for_proxy(proxy: &Proxy) -> RequestBuilder {
    let authorization = proxy.authorization.iter();
    authorization.fold(Request::builder(), |request, value| request.header("proxy-authorization", value.0.as_slice()))
}

fn refused_by_proxy(status: StatusCode) -> BoxError {
    format!("the proxy answers {status}; check it, and sasl.oauthbearer.proxy.url (in [security.oidc]: proxy)").into()
}
