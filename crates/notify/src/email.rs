//! E-mail, submitted to an SMTP server.

use crate::{CLOSE_TIMEOUT, Fault, SendError, blocking, read_ca_file, read_secret, within_timeout};
use floe_https::CaFileVerifier;
use floe_problems::{message::Message, one_line};
use lettre::{
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        self,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::{AsyncSmtpConnection, CertificateStore, TlsParameters},
        commands::{Data, Mail, Rcpt},
        extension::{ClientId, Extension, MailBodyParameter, MailParameter},
        response::{Response, Severity},
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::PathBuf,
    time::UNIX_EPOCH,
};

/// How the connection to the SMTP server is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// STARTTLS, which the server must offer.
    StartTls,
    /// TLS from the first byte.
    Implicit,
    /// Plaintext.
    None,
}

/// An SMTP account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user name.
    pub username: String,
    /// A file with the password.
    pub password_file: PathBuf,
}

/// An SMTP server and the addresses of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Email {
    /// The server's name or IP address.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The encryption.
    pub encryption: Encryption,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The account, if the server needs one.
    pub login: Option<Login>,
    /// The sender, as `address` or `Name <address>`.
    pub from: String,
    /// The recipients, in the same form.
    pub to: Vec<String>,
}

fn mailbox(key: &str, text: &str) -> Result<Mailbox, String> {
    text.parse().map_err(|_| format!("{key} {text:?} is not an e-mail address"))
}

impl Email {
    /// Checks the settings. Files are not read.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn check(&self) -> Result<(), String> {
        mailbox("from", &self.from)?;
        self.to.iter().try_for_each(|address| mailbox("to", address).map(drop))?;
        if self.to.is_empty() {
            return Err("to is missing: list one or more recipients".to_owned());
        }
        if self.login.is_some() && self.encryption == Encryption::None && !floe_https::is_loopback(&self.host) {
            return Err("the password would be sent in plaintext: remove tls = \"none\"".to_owned());
        }
        Ok(())
    }

    pub(crate) fn recipients(&self) -> Vec<String> {
        let address = |text: &String| mailbox("to", text).map_or_else(|_| text.clone(), |mailbox| mailbox.email.to_string());
        Vec::from_iter(self.to.iter().map(address).collect::<BTreeSet<_>>())
    }

    pub(crate) fn destination(&self) -> Result<String, String> {
        self.read_files().map(|_| format!("{}:{} {}", self.host, self.port, self.recipients().join(" ")))
    }

    /// Sends to those of `to` that the server accepts, and adds the others to `refused`. An error applies to all that are not in there.
    pub(crate) async fn send(&self, message: &Message, to: &[String], refused: &mut BTreeMap<String, SendError>) -> Result<(), SendError> {
        let mail = self.compose(message)?.formatted();
        let (mut connection, result) = within_timeout(async {
            let mut connection = self.connect().await?;
            let result = self.submit(&mut connection, &mail, to, refused).await;
            Ok((connection, result))
        })
        .await?;
        // The outcome is known, whether or not the server responds to QUIT.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, connection.abort()).await;
        result
    }

    fn describe(&self, error: impl Display) -> String {
        // lettre wraps the error of a TLS handshake twice.
        let error = error.to_string().replace("Connection error: Connection error:", "Connection error:");
        one_line(&format!("SMTP server {}:{}: {error}", self.host, self.port))
    }

    async fn connect(&self) -> Result<AsyncSmtpConnection, String> {
        let settings = self.clone();
        let (tls, (verifier, credentials)) = blocking(move || Ok((settings.tls_parameters()?, settings.read_files()?))).await?;
        let (implicit, starttls) = if self.encryption == Encryption::Implicit { (tls, None) } else { (None, tls) };
        let fail = |error: smtp::Error| self.describe(error);
        // Some servers reject the default greeting, which names the loopback address.
        let greeting = ClientId::Domain(mailbox("from", &self.from)?.email.domain().to_owned());
        let server = (self.host.clone(), self.port);
        let mut connection = AsyncSmtpConnection::connect_tokio1(server, None, &greeting, implicit, None).await.map_err(fail)?;
        if let Some(tls) = starttls {
            connection.starttls(tls, &greeting).await.map_err(fail)?;
        }
        if let Some(verifier) = verifier {
            verifier.verify_chain(connection.certificate_chain().map_err(fail)?, &self.host).map_err(|error| self.describe(error))?;
        }
        if let Some(credentials) = credentials {
            connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(fail)?;
        }
        Ok(connection)
    }

    /// One mail transaction. That of lettre does not report which recipients were refused.
    async fn submit(
        &self,
        connection: &mut AsyncSmtpConnection,
        mail: &[u8],
        to: &[String],
        refused: &mut BTreeMap<String, SendError>,
    ) -> Result<(), SendError> {
        // Only an address can have other characters than ASCII, because the rest is encoded.
        let needs = |extension: Extension| !mail.is_ascii() && connection.server_info().supports_feature(extension);
        let mut parameters = Vec::from_iter(needs(Extension::SmtpUtfEight).then_some(MailParameter::SmtpUtfEight));
        parameters.extend(needs(Extension::EightBitMime).then_some(MailParameter::Body(MailBodyParameter::EightBitMime)));
        let sender = Mail::new(Some(mailbox("from", &self.from)?.email), parameters);
        connection.command(sender).await.map_err(|error| self.describe(error))?;
        for address in to {
            let refusal = |reason: String| SendError::new(Fault::Recipient, self.describe(format!("recipient {address}: {reason}")));
            let recipient = Rcpt::new(mailbox("to", address)?.email, Vec::new());
            // This stays if the server stalls or hangs up on the address.
            refused.insert(address.clone(), refusal("no response".to_owned()));
            match connection.command(recipient).await {
                Ok(_) => refused.remove(address),
                Err(error) if error.status().is_some() => refused.insert(address.clone(), refusal(error.to_string())),
                Err(error) => return Err(self.describe(error).into()),
            };
        }
        if refused.len() < to.len() {
            self.check_reply(connection.command(Data).await, Severity::PositiveIntermediate)?;
            self.check_reply(connection.message(mail).await, Severity::PositiveCompletion)?;
        }
        Ok(())
    }

    /// Checks the reply to DATA, or to the content.
    fn check_reply(&self, reply: Result<Response, smtp::Error>, expected: Severity) -> Result<(), SendError> {
        match reply {
            Ok(reply) if reply.code().severity == expected => Ok(()),
            Ok(reply) => Err(self.describe(format!("unexpected reply {}", reply.code())).into()),
            Err(error) if error.is_permanent() => Err(SendError::new(Fault::Message, self.describe(error))),
            Err(error) if error.is_transient() => Err(SendError::new(Fault::Internal, self.describe(error))),
            Err(error) => Err(self.describe(error).into()),
        }
    }

    fn compose(&self, message: &Message) -> Result<lettre::Message, String> {
        let from = mailbox("from", &self.from)?;
        let mut mail = lettre::Message::builder()
            .message_id(Some(format!("<{}@{}>", message.id, from.email.domain())))
            .date(UNIX_EPOCH + floe_model::Nanos(message.time.0).to_std())
            .from(from)
            // A mail client would decode an encoded word that is part of a job's name.
            .subject(message.title.replace("=?", "= ?"))
            .header(ContentType::TEXT_PLAIN)
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned()));
        for address in &self.to {
            mail = mail.to(mailbox("to", address)?);
        }
        mail.body(format!("{}\n", message.text)).map_err(|error| error.to_string())
    }

    fn read_files(&self) -> Result<(Option<CaFileVerifier>, Option<Credentials>), String> {
        let credentials = self.login.as_ref().map(|Login { username, password_file }| {
            read_secret("password_file", password_file).map(|password| Credentials::new(username.clone(), password))
        });
        Ok((self.ca_file.as_deref().map(read_ca_file).transpose()?, credentials.transpose()?))
    }

    fn tls_parameters(&self) -> Result<Option<TlsParameters>, String> {
        let mut tls = TlsParameters::builder(self.host.clone());
        if self.ca_file.is_some() {
            // lettre takes no verifier, and its own refuses a server that uses the CA's certificate. It still checks the name and the
            // handshake's signature, and `connect` verifies the chain before it sends more than EHLO.
            tls = tls.certificate_store(CertificateStore::None).dangerous_accept_invalid_certs(true);
        }
        (self.encryption != Encryption::None).then(|| tls.build()).transpose().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::problem::Notification;
    use floe_problems::message::Secrets;

    fn email() -> Email {
        Email {
            host: "mail.example".to_owned(),
            port: 587,
            encryption: Encryption::StartTls,
            ca_file: None,
            login: None,
            from: "floe <floe@a.example>".to_owned(),
            to: vec!["ops@a.example".to_owned()],
        }
    }

    #[test]
    fn a_handshake_error_names_its_kind_once() {
        let text = email().describe("Connection error: Connection error: invalid peer certificate");
        assert_eq!(text, "SMTP server mail.example:587: Connection error: invalid peer certificate");
    }

    #[test]
    fn a_title_cannot_add_headers() {
        let blank = Message::new(&Notification::default(), "prod", &Secrets::unknown(), &None);
        let mail = email().compose(&Message { title: "a\r\nBcc: x@b.example =?utf-8?q?b?=".to_owned(), ..blank }).unwrap();
        let text = String::from_utf8(mail.formatted()).unwrap();
        assert!(!text.contains("\nBcc") && !text.contains("=?utf-8?q?"), "{text}");
        assert_eq!(mail.envelope().to().len(), 1);
    }
}
