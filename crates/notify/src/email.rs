//! E-mail, submitted to an SMTP server.

use crate::{SendError, blocking, read_secret};
use floe_problems::message::Message;
use lettre::{
    AsyncSmtpTransport, AsyncTransport, Tokio1Executor,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        authentication::Credentials,
        client::{Certificate, CertificateStore, Tls, TlsParameters},
        extension::ClientId,
    },
};
use std::{path::PathBuf, time::UNIX_EPOCH};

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

    pub(crate) async fn send(&self, message: &Message) -> Result<(), SendError> {
        let (mail, settings) = (self.compose(message)?, self.clone());
        let transport = blocking(move || settings.transport()).await?;
        transport.send(mail).await.map(drop).map_err(|error| format!("SMTP server {}:{}: {error}", self.host, self.port).into())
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

    fn transport(&self) -> Result<AsyncSmtpTransport<Tokio1Executor>, String> {
        let tls = match self.encryption {
            Encryption::StartTls => Tls::Required(self.tls_parameters()?),
            Encryption::Implicit => Tls::Wrapper(self.tls_parameters()?),
            Encryption::None => Tls::None,
        };
        // Some servers reject the default greeting, which names the loopback address.
        let greeting = ClientId::Domain(mailbox("from", &self.from)?.email.domain().to_owned());
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&self.host).port(self.port).tls(tls).hello_name(greeting);
        if let Some(Login { username, password_file }) = &self.login {
            builder = builder.credentials(Credentials::new(username.clone(), read_secret("password_file", password_file)?));
        }
        Ok(builder.build())
    }

    fn tls_parameters(&self) -> Result<TlsParameters, String> {
        let mut tls = TlsParameters::builder(self.host.clone());
        if let Some(path) = &self.ca_file {
            let fail = |reason: &dyn std::fmt::Display| format!("ca_file {}: {reason}", path.display());
            for certificate in floe_https::read_certificates(path).map_err(|error| fail(&error))? {
                tls = tls.add_root_certificate(Certificate::from_der(certificate.to_vec()).map_err(|error| fail(&error))?);
            }
            tls = tls.certificate_store(CertificateStore::None);
        }
        tls.build().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::problem::Notification;
    use floe_problems::message::Secrets;

    #[test]
    fn a_title_cannot_add_headers() {
        let email = Email {
            host: "mail.example".to_owned(),
            port: 587,
            encryption: Encryption::StartTls,
            ca_file: None,
            login: None,
            from: "floe <floe@a.example>".to_owned(),
            to: vec!["ops@a.example".to_owned()],
        };
        let blank = Message::new(&Notification::default(), "prod", &Secrets::unknown(), &None);
        let mail = email.compose(&Message { title: "a\r\nBcc: x@b.example =?utf-8?q?b?=".to_owned(), ..blank }).unwrap();
        let text = String::from_utf8(mail.formatted()).unwrap();
        assert!(!text.contains("\nBcc") && !text.contains("=?utf-8?q?"), "{text}");
        assert_eq!(mail.envelope().to().len(), 1);
    }
}
