//! Parses `--auth-token` with etcd's syntax: `simple`, or `jwt` with options.
//!
//! For example: `jwt,sign-method=…,pub-key=…,priv-key=…,ttl=…`. The caller reads the key files.

use almadia_client::parse;
use almadia_etcd::{Jwt, TokenKind};
use std::time::Duration;

/// The default lifetime of a JSON Web Token, as in etcd.
const JWT_TTL: Duration = Duration::from_secs(5 * 60);

const JWT_OPTIONS: [&str; 4] = ["sign-method", "pub-key", "priv-key", "ttl"];

/// The parsed setting, before its key files are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthToken {
    /// Almadia's simple tokens.
    Simple,
    /// JSON Web Tokens.
    Jwt(JwtFiles),
}

/// The key files of JSON Web Tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JwtFiles {
    method: String,
    private: Option<String>,
    public: Option<String>,
    ttl: Option<Duration>,
}

impl AuthToken {
    /// Parses the setting.
    ///
    /// # Errors
    /// Returns a message that lists the allowed values.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (kind, options) = split(text)?;
        match kind {
            "simple" => Ok(Self::Simple),
            "jwt" => JwtFiles::parse(&options).map(Self::Jwt),
            _ => Err("must be simple or jwt,OPTION=VALUE,...".to_owned()),
        }
    }

    /// Returns the unknown options, which etcd accepts too.
    pub fn unknown(text: &str) -> Vec<String> {
        let (kind, options) = split(text).unwrap_or_default();
        let names = options.into_iter().map(|(name, _)| name);
        names
            .filter(|name| kind != "jwt" || !JWT_OPTIONS.contains(name))
            .map(str::to_owned)
            .collect()
    }

    /// Reads the keys and returns the tokens' settings.
    ///
    /// # Errors
    /// A file cannot be read, or its key cannot be used.
    pub fn load(
        &self,
        simple_ttl: Duration,
        read: impl Fn(&str) -> std::io::Result<Vec<u8>>,
    ) -> Result<TokenKind, String> {
        let files = match self {
            Self::Simple => return Ok(TokenKind::Simple { ttl: simple_ttl }),
            Self::Jwt(files) => files,
        };
        let key = |path: &Option<String>| {
            let read = |path: &String| read(path).map_err(|error| format!("cannot read {path}: {error}"));
            path.as_ref().map(read).transpose()
        };
        let (private, public) = (key(&files.private)?, key(&files.public)?);
        let ttl = files.ttl.unwrap_or(JWT_TTL);
        let jwt = Jwt::new(&files.method, private.as_deref(), public.as_deref(), ttl);
        jwt.map(TokenKind::Jwt).map_err(|error| error.to_string())
    }
}

impl JwtFiles {
    fn parse(options: &[(&str, &str)]) -> Result<Self, String> {
        let mut files = Self::default();
        for (name, value) in options {
            let file = || Some((*value).to_owned()).filter(|path| !path.is_empty());
            match *name {
                "sign-method" => files.method = (*value).to_owned(),
                "priv-key" => files.private = file(),
                "pub-key" => files.public = file(),
                "ttl" if !value.is_empty() => {
                    let ttl = parse::duration(value).ok().filter(|ttl| !ttl.is_zero());
                    let ttl = ttl.ok_or_else(|| format!("ttl={value} is not a duration such as 5m"))?;
                    files.ttl = Some(ttl);
                }
                _ => {}
            }
        }
        Ok(files)
    }
}

/// Option names and values, in the order given.
type Options<'a> = Vec<(&'a str, &'a str)>;

/// Splits the setting into the kind of tokens and its options.
fn split(text: &str) -> Result<(&str, Options<'_>), String> {
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or_default();
    let mut options = Options::new();
    for option in parts {
        let (name, value) = option
            .split_once('=')
            .filter(|(_, value)| !value.contains('='))
            .ok_or_else(|| format!("{option:?} is not OPTION=VALUE"))?;
        if options.iter().any(|(seen, _)| *seen == name) {
            return Err(format!("{name} is specified twice"));
        }
        options.push((name, value));
    }
    Ok((kind, options))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<TokenKind, String> {
        let read = |path: &str| match path {
            "secret" => Ok(b"secret".to_vec()),
            _ => Err(std::io::ErrorKind::NotFound.into()),
        };
        AuthToken::parse(text)?.load(Duration::from_secs(7), read)
    }

    #[track_caller]
    fn complaint(text: &str, wanted: &str) {
        let error = load(text).expect_err(text);
        assert!(error.contains(wanted), "{text}: {error}");
    }

    #[test]
    fn parses_etcd_syntax() {
        assert!(matches!(load("simple"), Ok(TokenKind::Simple { ttl }) if ttl.as_secs() == 7));
        let shown = |text: &str| format!("{:?}", load(text).expect(text));
        let jwt = shown("jwt,sign-method=HS256,priv-key=secret");
        assert!(
            jwt.contains("HS256") && jwt.contains("300s") && !jwt.contains("secret"),
            "{jwt}"
        );
        assert!(shown("jwt,priv-key=secret,ttl=90s,sign-method=HS512,pub-key=").contains("90s"));
    }

    #[test]
    fn rejects_invalid_settings() {
        complaint("", "must be simple or jwt");
        complaint("nop", "must be simple or jwt");
        complaint("simple,ttl", "is not OPTION=VALUE");
        complaint("jwt", "sign-method must be one of");
        complaint("jwt,sign-method=none", "sign-method must be one of");
        complaint("jwt,sign-method=HS256", "missing JWT key");
        complaint("jwt,sign-method=HS256,priv-key=gone", "cannot read gone");
        complaint(
            "jwt,sign-method=RS256,priv-key=secret",
            "priv-key is not a PEM key",
        );
        complaint("jwt,sign-method", "is not OPTION=VALUE");
        complaint("jwt,sign-method=HS256,sign-method=HS256", "is specified twice");
        complaint("jwt,ttl=soon", "is not a duration");
        complaint("jwt,ttl=0", "is not a duration");
    }

    /// As in etcd, the server starts with an unknown option, but logs it.
    #[test]
    fn unknown_options_are_reported() {
        assert!(matches!(load("simple,a=b"), Ok(TokenKind::Simple { .. })));
        assert!(load("jwt,sign-method=HS256,priv-key=secret,a=b").is_ok());
        assert_eq!(AuthToken::unknown("simple,ttl=5m"), ["ttl"]);
        assert_eq!(AuthToken::unknown("jwt,ttl=5m,public-key=x"), ["public-key"]);
    }
}
