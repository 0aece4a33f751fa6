//! The settings of a catalog and its stores. After `catalog.`, and for the stores, they have the names of Iceberg's properties.

use crate::fields::{FIELDS, kind_of};
use crate::location::Location;
use crate::properties::{Layers, Properties, access_key};
use crate::rest::parse_header;
use millrace_config::bucket::{Credentials, Provider, virtual_host};
use millrace_config::client::{HttpUrl, get, problem};
use millrace_config::kafka_keys::{Proxy, TlsSettings};
use millrace_config::suggest::did_you_mean;
use millrace_metadata::Settings;
use millrace_model::IntoOrdered as _;
use millrace_plugin_types::{Address, FieldProblem, FieldType, Grants};
use std::fmt;

pub(crate) const WORKLOAD: &str = "workload.identity";
pub(crate) const UNENCRYPTED: &str = "is on another machine without TLS; use https, or set allow-plaintext = true";
const PLAINTEXT: &str = "allow-plaintext";
const PROXY: &str = "proxy";
const PATH_STYLE: &str = "s3.path-style-access";
const S3_ENDPOINT: &str = "s3.endpoint";
const WAREHOUSE: &str = "warehouse";
const URI: &str = "catalog.uri";
const TOKEN: &str = "catalog.token";
const CREDENTIAL: &str = "catalog.credential";
const TOKEN_URI: &str = "catalog.oauth2-server-uri";
const TABLE_ROOT: &str = "catalog.table-root";
const SIGV4: &str = "catalog.rest.sigv4-enabled";
const URLS: [&str; 5] = [URI, TOKEN_URI, S3_ENDPOINT, "adls.endpoint", "gcs.service.host"];
/// Settings, each with one without which it has no effect.
const NEEDS: [(&str, &str); 16] = [
    (TOKEN_URI, CREDENTIAL),
    ("catalog.scope", CREDENTIAL),
    ("catalog.audience", CREDENTIAL),
    ("catalog.resource", CREDENTIAL),
    ("catalog.rest.signing-name", SIGV4),
    ("catalog.rest.signing-region", SIGV4),
    ("catalog.rest.access-key-id", SIGV4),
    ("catalog.rest.access-key-id", "catalog.rest.secret-access-key"),
    ("catalog.rest.secret-access-key", "catalog.rest.access-key-id"),
    ("catalog.rest.session-token", "catalog.rest.access-key-id"),
    ("s3.access-key-id", "s3.secret-access-key"),
    ("s3.secret-access-key", "s3.access-key-id"),
    ("s3.session-token", "s3.access-key-id"),
    ("adls.tenant-id", "adls.client-id"),
    ("adls.client-id", "adls.client-secret"),
    ("adls.client-secret", "adls.tenant-id"),
];

/// Where tables are, and how to log in there.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("CatalogSettings({})", self)]
pub struct CatalogSettings {
    pub(crate) kind: Kind,
    pub(crate) properties: Properties,
    pub(crate) tls: TlsSettings,
    pub(crate) uses_workload: bool,
    pub(crate) allows_plaintext: bool,
    pub(crate) is_virtual_host: bool,
    pub(crate) proxy: Option<Proxy>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Warehouse(Location),
    Rest(RestSettings),
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RestSettings {
    pub uri: HttpUrl,
    /// The service and the region of SigV4.
    pub signing: Option<(String, String)>,
    /// Whether the catalog is asked for credentials. Some refuse to load a table if they cannot vend any.
    pub wants_credentials: bool,
    /// The texts that no error may repeat.
    pub secrets: Vec<String>,
}

fn is_on(settings: &Settings, key: &str) -> bool {
    get(settings, key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

fn url(settings: &Settings, key: &str) -> Option<HttpUrl> {
    get(settings, key)?.parse().ok()
}

/// Returns true if requests to a URL cross the network unencrypted.
pub(crate) fn is_exposed(url: &HttpUrl, proxy: Option<&Proxy>) -> bool {
    let is_local = url.address.is_loopback() && proxy.is_none_or(|it| it.address.is_loopback());
    !url.has_tls && !is_local
}

fn proxy(settings: &Settings) -> Option<Proxy> {
    Proxy::parse(get(settings, PROXY)?)
}

/// Returns true if a store with an endpoint gets its bucket in the host. A catalog cannot decide that, because the grants
/// name the hosts.
fn is_virtual_host(settings: &Settings) -> bool {
    get(settings, S3_ENDPOINT).is_some() && get(settings, PATH_STYLE).is_some() && !is_on(settings, PATH_STYLE)
}

fn is_of_store(key: &str) -> bool {
    ["s3.", "adls.", "gcs."].iter().any(|prefix| key.starts_with(prefix))
}

fn properties(settings: &Settings) -> Properties {
    let own = settings.iter().filter(|(key, _)| kind_of(key).is_some());
    own.map(|(key, text)| (key.strip_prefix("catalog.").unwrap_or(key).to_owned(), text.clone())).into_map()
}

/// Returns what is wrong with one setting.
fn fault(settings: &Settings, key: &str) -> Option<String> {
    let (text, is_of_catalog) = (get(settings, key)?, key.starts_with("catalog."));
    if kind_of(key).is_none() {
        let unknown = || format!("is not a setting{}", did_you_mean(key, FIELDS.iter().map(|field| field.0)));
        return (is_of_catalog || is_of_store(key) || key.starts_with("ssl.")).then(unknown);
    }
    let needed = NEEDS.iter().filter(|(name, _)| *name == key).map(|(_, other)| *other);
    if let Some(other) = is_of_catalog.then_some(URI).into_iter().chain(needed).find(|it| get(settings, it).is_none()) {
        return Some(format!("has no effect without {other}"));
    }
    if let Some(name) = key.strip_prefix("catalog.header.") {
        return parse_header(name, text).is_none().then(|| "is not a header that can be added to a request".to_owned());
    }
    let reason = match key {
        TOKEN if get(settings, CREDENTIAL).is_some() => "catalog.credential is also set; remove one of them",
        _ if URLS.contains(&key) && key != TOKEN_URI && text.contains(['?', '#']) => "must be a URL without a query",
        _ if URLS.contains(&key) => match text.parse::<HttpUrl>() {
            Ok(url) if is_exposed(&url, proxy(settings).as_ref()) && !is_on(settings, PLAINTEXT) => UNENCRYPTED,
            parsed => return parsed.err().map(|error| error.to_string()),
        },
        TABLE_ROOT => Location::parse(text).err()?,
        PROXY if proxy(settings).is_none() => Proxy::FORM,
        // The bucket of a cluster could be reached under another name, as with a path in the endpoint.
        PATH_STYLE if is_virtual_host(settings) && is_on(settings, WORKLOAD) => {
            "cannot be false with s3.endpoint and workload.identity; give the connector keys of its own"
        }
        PATH_STYLE if is_virtual_host(settings) => {
            return virtual_host(&url(settings, S3_ENDPOINT)?, "bucket").err().map(|error| error.to_string());
        }
        "gcs.credentials-json" | "ssl.truststore.certificates" => return None,
        _ if text.contains(char::is_control) => "must not have a line break or another control character",
        _ => return None,
    };
    Some(reason.to_owned())
}

fn warehouse(settings: &Settings, properties: &Properties) -> Result<Location, String> {
    let text =
        get(settings, WAREHOUSE).ok_or("set it to a directory or to a URL such as s3://lake, or set catalog.uri")?;
    let root = Location::parse(text)?;
    if text.contains(['?', '#', '%', '*', '[', '\\']) {
        return Err(
            "must not have ?, #, %, *, [ or \\, which the readers of tables understand in different ways".into()
        );
    }
    if root.provider.is_some() {
        let workload = is_on(settings, WORKLOAD).then(|| Credentials::Workload([].into()));
        Layers(vec![properties]).store_options(&root, workload.as_ref())?;
    }
    Ok(root)
}

fn signing(settings: &Settings, properties: &Properties) -> Result<(String, String), &'static str> {
    if access_key(properties, "rest").or(access_key(properties, "s3")).is_none() && !is_on(settings, WORKLOAD) {
        return Err("needs catalog.rest.access-key-id, s3.access-key-id or workload.identity");
    }
    let region = Layers(vec![properties]).get(&["rest.signing-region", "s3.region"]);
    let region = region.ok_or("needs catalog.rest.signing-region")?;
    Ok((get(properties, "rest.signing-name").unwrap_or("execute-api").to_owned(), region.to_owned()))
}

fn rest(settings: &Settings, properties: &Properties, uri: HttpUrl) -> Result<RestSettings, FieldProblem> {
    let is_given = |key: &&String| kind_of(key) == Some(FieldType::Password) && get(settings, key).is_some();
    let given = Vec::from_iter(settings.keys().filter(is_given).map(String::as_str));
    let signing = is_on(settings, SIGV4).then(|| signing(settings, properties)).transpose();
    let client_secret = get(settings, CREDENTIAL).and_then(|text| Some(text.split_once(':')?.1));
    Ok(RestSettings {
        uri,
        signing: signing.map_err(|reason| problem(SIGV4, reason))?,
        wants_credentials: !is_on(settings, WORKLOAD) && !given.iter().any(|key| is_of_store(key)),
        secrets: given.iter().filter_map(|key| get(settings, key)).chain(client_secret).map(str::to_owned).collect(),
    })
}

impl CatalogSettings {
    /// Returns the warehouse if it is a directory, and its own catalog.
    pub fn directory(&self) -> Option<std::path::PathBuf> {
        match &self.kind {
            Kind::Warehouse(root) => root.directory(),
            Kind::Rest(_) => None,
        }
    }

    /// Reads the settings that [`crate::fields`] defines, among those of a connector.
    ///
    /// # Errors
    /// Fails with the settings that are wrong. No reason repeats a value.
    pub fn read(settings: &Settings) -> Result<Self, Vec<FieldProblem>> {
        let problems = Vec::from_iter(settings.keys().filter_map(|key| Some(problem(key, fault(settings, key)?))));
        if !problems.is_empty() {
            return Err(problems);
        }
        let properties = properties(settings);
        let kind = match url(settings, URI) {
            Some(uri) => rest(settings, &properties, uri).map(Kind::Rest),
            None => warehouse(settings, &properties).map(Kind::Warehouse).map_err(|reason| problem(WAREHOUSE, reason)),
        };
        let first_of_tls = properties.keys().find(|key| key.starts_with("ssl.")).map_or("", String::as_str);
        let tls =
            TlsSettings::from_properties(&properties).map_err(|it| vec![problem(first_of_tls, it.to_string())])?;
        let (uses_workload, allows_plaintext) = (is_on(settings, WORKLOAD), is_on(settings, PLAINTEXT));
        Ok(Self {
            kind: kind.map_err(|it| vec![it])?,
            properties,
            tls,
            uses_workload,
            allows_plaintext,
            is_virtual_host: is_virtual_host(settings),
            proxy: proxy(settings),
        })
    }
}

/// Shows the URL of the catalog or of the warehouse, in one spelling.
impl fmt::Display for CatalogSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Warehouse(root) => write!(f, "{root}"),
            Kind::Rest(rest) => write!(f, "{}", rest.uri),
        }
    }
}

/// Returns the addresses and the directories that settings name. It leaves out those that are wrong or refer to a secret, those
/// that only a catalog knows, and the service that issues the node's identity.
pub fn needed_grants(settings: &Settings) -> Grants {
    let mut known = settings.clone();
    // The key stays, so that its default does not take its place.
    known.values_mut().filter(|text| text.contains("${")).for_each(|text| "?".clone_into(text));
    let properties = properties(&known);
    let root = get(&known, TABLE_ROOT).or(get(&known, WAREHOUSE)).and_then(|text| Location::parse(text).ok());
    let of_store = root.as_ref().and_then(|root| Layers(vec![&properties]).address(root));
    let mut named: Vec<_> = URLS.iter().filter_map(|key| Some(url(&known, key)?.address)).chain(of_store).collect();
    // Each bucket of such a store has a host of its own, but all names below localhost are reached as localhost.
    if let Some(endpoint) = url(&known, S3_ENDPOINT).filter(|it| is_virtual_host(&known) && !it.address.is_loopback()) {
        named.retain(|it| *it != endpoint.address);
        named.extend(url(&known, URI).into_iter().chain(url(&known, TOKEN_URI)).map(|it| it.address));
        let in_s3 = root.as_ref().filter(|root| root.provider == Some(Provider::S3));
        named.extend(in_s3.and_then(|root| virtual_host(&endpoint, &root.bucket).ok()).map(|it| it.address));
    }
    named.extend(proxy(&known).map(|it| it.address));
    let mut network = named.iter().map(|it| Address::new(&it.host, it.port)).into_set();
    network.extend(get(&known, "adls.client-secret").map(|_| Address::new("login.microsoftonline.com", 443)));
    let tls = TlsSettings::from_properties(&properties);
    let files = tls.iter().flat_map(TlsSettings::files).filter(|file| file.is_absolute());
    let read = files.filter_map(|file| Some(file.parent()?.to_owned())).into_set();
    Grants {
        network: network.into_iter().collect(),
        read: read.into_iter().collect(),
        write: root.and_then(|root| root.directory()).into_iter().collect(),
        ..Grants::default()
    }
}
