//! Certificates and keys as openssl and keytool write them.

use std::fs;
use std::process::Command;

use millrace_tests::needs;
use millrace_tests::tools;
use millrace_tls::{Client, Endpoint, Material, Role, Socket};

use crate::tls::{block_on, settings};

const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";

/// A directory in which a script has made files, with openssl or with Java's keytool.
pub struct Files(tempfile::TempDir);

impl Files {
    pub fn made_by(need: &str, script: &str) -> Self {
        needs::check(need);
        let dir = tempfile::tempdir().unwrap();
        tools::stdout(Command::new("bash").args(["-euc", script]).current_dir(&dir));
        Self(dir)
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub fn text(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    /// Uses the same keys for a server and a client. Returns the user that the server sees.
    fn handshake(&self, keys: &[(&str, &str)]) -> Result<String, String> {
        let settings = settings(&[keys, &[("ssl.client.auth", "required")]].concat()).relative_to(self.0.path());
        let material = Material::read(&settings).unwrap();
        let server = Endpoint::new(&material, Role::Clients).map_err(|error| error.to_string())?;
        let (client, (near, far)) = (Client::of(&material).unwrap(), tokio::io::duplex(1 << 16));
        let both = async { tokio::join!(server.accept(Socket::new(far)), client.connect("localhost", near)) };
        let (accepted, connected) = block_on(both);
        connected.map_err(|error| error.to_string())?;
        Ok(accepted.map_err(|error| error.to_string())?.1.unwrap())
    }
}

const OPENSSL: &str = r#"
new="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
sign() { openssl req -new -key $1.key -subj /CN=$1 | openssl x509 -req -CA $2.crt -CAkey $2.key -out $1.crt -extfile <(echo $3); }
openssl req -x509 $new -keyout root.key -out root.crt -subj /CN=root
openssl ecparam -name secp384r1 -genkey -out middle.key; sign middle root basicConstraints=CA:TRUE
openssl ecparam -name prime256v1 -genkey -out ec.key; sign ec middle subjectAltName=DNS:localhost
openssl genrsa -traditional -out rsa.key 2048; sign rsa middle subjectAltName=DNS:localhost
openssl genpkey -algorithm ed25519 -out ed.key; sign ed middle subjectAltName=DNS:localhost
cp ec.key localhost.key; sign localhost root keyUsage=digitalSignature
cat root.crt ec.key middle.crt ec.crt > ec.pem; cat rsa.crt middle.crt rsa.key > rsa.pem; cat ed.key ed.crt middle.crt > ed.pem
cat ec.crt middle.crt > chain.pem
openssl pkcs8 -topk8 -in ec.key -passout pass:secret -out aes.key
openssl pkcs8 -topk8 -in ec.key -passout pass:secret -v1 PBE-SHA1-3DES -out des.key
openssl ec -in ec.key -passout pass:secret -aes128 -out legacy.key
openssl pkcs12 -export -in rsa.pem -certfile root.crt -passout pass:secret -out rsa.p12
openssl pkcs12 -export -in ec.crt -inkey ec.key -certfile middle.crt -passout pass:secret -out old.p12 \
    -keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -macalg sha1
openssl pkcs12 -export -nokeys -in root.crt -passout pass: -out root.p12
openssl x509 -in root.crt -outform der -out root.der
{ printf '\xef\xbb\xbf'; openssl pkcs12 -in rsa.p12 -passin pass:secret -nodes | sed 's/$/\r/' | head -c -2; } > bags.pem
iconv -t utf-16 ec.pem > wide.pem
{ iconv -t utf-16 ec.crt; cat middle.crt ec.key; } > wide-first.pem
{ cat ec.crt; iconv -t utf-16 middle.crt; echo; iconv -t utf-16 ec.key; } > wide-last.pem
head -c -100 rsa.pem > cut.pem
openssl req -new -key ec.key -subj /CN=v1 | openssl x509 -req -CA root.crt -CAkey root.key -out v1.crt
openssl x509 -in v1.crt -text > v1.txt
openssl req -x509 -key ec.key -out self.crt -subj /CN=localhost
cp ec.key forged.key; sign forged ec subjectAltName=DNS:localhost
openssl ecparam -name secp521r1 -genkey -out large.key
"#;

#[needs(openssl)]
#[test]
fn the_files_of_openssl_are_read_or_refused_with_the_next_step() {
    let files = Files::made_by("openssl", OPENSSL);
    let meet = |own, key, trusted, password| {
        files.handshake(&[
            (KEYSTORE, own),
            ("ssl.key.location", key),
            (TRUSTSTORE, trusted),
            ("ssl.key.password", password),
        ])
    };
    for (own, key, trusted, user) in [
        ("ec.pem", "", "root.crt", "CN=ec"),
        ("rsa.pem", "", "root.p12", "CN=rsa"),
        ("ed.pem", "", "root.der", "CN=ed"),
        ("chain.pem", "aes.key", "root.crt", "CN=ec"),
        ("chain.pem", "des.key", "root.crt", "CN=ec"),
        ("rsa.p12", "", "root.crt", "CN=rsa"),
        ("old.p12", "", "root.crt", "CN=ec"),
        ("bags.pem", "", "root.crt", "CN=rsa"),
        ("wide.pem", "", "root.crt", "CN=ec"),
        ("wide-first.pem", "", "root.crt", "CN=ec"),
        ("wide-last.pem", "", "root.crt", "CN=ec"),
        ("localhost.crt", "ec.key", "root.crt", "CN=localhost"),
        ("self.crt", "ec.key", "self.crt", "CN=localhost"),
    ] {
        assert_eq!(meet(own, key, trusted, "secret").as_deref(), Ok(user), "{own} {key}");
    }
    let is_version_1 = files.text("v1.txt").contains("Version: 1");
    for (own, key, trusted, password, expected) in [
        (
            "chain.pem",
            "aes.key",
            "root.crt",
            "",
            "aes.key (ssl.key.location): it is encrypted or damaged; set ssl.key.password",
        ),
        ("chain.pem", "des.key", "root.crt", "wrong", "the password is wrong"),
        ("rsa.p12", "", "root.crt", "wrong", "the password is wrong; check ssl.keystore.password"),
        ("chain.pem", "legacy.key", "root.crt", "secret", "convert it with: openssl pkcs8 -topk8"),
        ("chain.pem", "rsa.key", "root.crt", "", "the private key does not belong to the certificate \"CN=ec\""),
        ("chain.pem", "large.key", "root.crt", "", "of an unsupported kind"),
        ("chain.pem", "", "root.crt", "", "it has no private key"),
        ("cut.pem", "", "root.crt", "", "the text is incomplete"),
        ("ec.pem", "", "ec.key", "", "it has no certificate"),
        ("ec.crt", "ec.key", "root.crt", "", "is not issued by a trusted authority"),
        ("self.crt", "ec.key", "root.crt", "", "is not issued by a trusted authority"),
        // A trusted certificate that is no authority issues no others.
        ("forged.crt", "ec.key", "ec.crt", "", "is not issued by a trusted authority"),
        // Later releases of OpenSSL make version 3.
        ("v1.crt", "ec.key", "root.crt", "", if is_version_1 { "has X.509 version 1" } else { "is for [\"v1\"]" }),
    ] {
        let error = meet(own, key, trusted, password).unwrap_err();
        assert!(error.contains(expected), "{own} {key}: {error}");
    }
    // A properties file joins the lines.
    let [chain, key, root] = ["chain.pem", "ec.key", "root.crt"].map(|name| files.text(name).replace('\n', " "));
    let inline = [
        ("ssl.keystore.certificate.chain", &*chain),
        ("ssl.keystore.key", &key),
        ("ssl.truststore.certificates", &root),
    ];
    assert_eq!(files.handshake(&inline).as_deref(), Ok("CN=ec"));
    assert!(!format!("{:?}", settings(&inline)).contains("BEGIN"));
}

const KEYTOOL: &str = r#"
fast="-XX:TieredStopAtLevel=1"
keytool() { command keytool -J$fast -storepass secret -noprompt "$@"; }
name='CN=Müller\, A. \+ \"B\"+UID=7, EMAILADDRESS=a@b.example, SERIALNUMBER=12, OU=\#1 a=b\;\<c\>, O=" x ", STREET=s, L=l, ST=t, DC=example, C=DE'
export LC_ALL=C.UTF-8
keytool -genkeypair -keystore own.jks -storetype JKS -keypass secret -keyalg EC -dname "$name" -ext san=dns:localhost
keytool -importkeystore -srckeystore own.jks -srcstorepass secret -destkeystore own.p12 -deststoretype PKCS12
keytool -exportcert -keystore own.p12 -file own.der
keytool -importcert -keystore trust.p12 -file own.der
echo 'class Name { public static void main(String[] arguments) throws Exception {
    var read = java.security.cert.CertificateFactory.getInstance("X.509").generateCertificate(System.in);
    System.out.print(((java.security.cert.X509Certificate) read).getSubjectX500Principal().getName()); } }' > Name.java
java $fast Name.java < own.der > name.txt
"#;

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_stores_of_keytool_are_read_and_a_user_has_the_name_that_java_prints() {
    let files = Files::made_by("java", KEYTOOL);
    let meet = |own, trusted| {
        let passwords = [("ssl.keystore.password", "secret"), ("ssl.truststore.password", "secret")];
        files.handshake(&[(KEYSTORE, own), (TRUSTSTORE, trusted), passwords[0], passwords[1]])
    };
    let name = files.text("name.txt");
    assert!(name.contains("CN=M\u{fc}ller\\, A.") && name.contains("1.2.840.113549.1.9.1=#160b"), "{name}");
    assert_eq!(meet("own.p12", "trust.p12").as_ref(), Ok(&name));
    assert_eq!(meet("own.p12", "own.p12").as_ref(), Ok(&name));
    assert_eq!(meet("own.jks", "trust.p12"), Ok(name));
}

const JKS: &str = r#"
keytool() { command keytool -J-XX:TieredStopAtLevel=1 -storetype JKS -storepass secret -noprompt "$@"; }
keytool -genkeypair -keystore own.jks -alias root -keypass of-the-root -keyalg EC -dname CN=root -ext bc:c
keytool -genkeypair -keystore own.jks -alias node -keypass of-the-key -keyalg RSA -dname CN=node -ext san=dns:localhost \
    -signer root -signerkeypass of-the-root
keytool -exportcert -keystore own.jks -alias root -file root.der
keytool -importcert -keystore trust.jks -file root.der
head -c -30 own.jks > cut.jks
printf '\xce\xce\xce\xce' > own.jceks
"#;

#[needs(java)]
#[test]
fn a_jks_store_is_read_as_java_reads_it() {
    let files = Files::made_by("java", JKS);
    let meet = |own, trusted, [of_store, of_key, of_trusted]: [&str; 3]| {
        files.handshake(&[
            (KEYSTORE, own),
            (TRUSTSTORE, trusted),
            ("ssl.keystore.password", of_store),
            ("ssl.key.password", of_key),
            ("ssl.truststore.password", of_trusted),
        ])
    };
    let right = ["secret", "of-the-key", "secret"];
    // A trust store needs no password, and none for the keys in it.
    for (trusted, password) in [("trust.jks", "secret"), ("trust.jks", ""), ("own.jks", "secret")] {
        assert_eq!(meet("own.jks", trusted, ["secret", "of-the-key", password]).as_deref(), Ok("CN=node"));
    }
    for (own, passwords, expected) in [
        ("own.jks", ["wrong", "of-the-key", "secret"], "the password is wrong, or it is damaged; check ssl.keystore"),
        ("own.jks", ["secret", "", "secret"], "the password of its private key is missing or wrong"),
        ("own.jks", ["secret", "of-the-key", "wrong"], "check ssl.truststore.password"),
        ("cut.jks", right, "damaged or incomplete"),
        ("own.jceks", right, "keytool -importkeystore -srckeystore /"),
    ] {
        let error = meet(own, "trust.jks", passwords).unwrap_err();
        assert!(error.contains(expected), "{own} {passwords:?}: {error}");
    }
}
