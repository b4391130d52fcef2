//! Decrypts root keys as they appear in the state.

use super::{Controller, Next, Pass};
use crate::core::{Server, keyring::POLL_INTERVAL};
use std::time::Duration;

pub(crate) struct Decrypter;

impl Controller for Decrypter {
    type Context = Server;
    const NAME: &str = "key-decryption";
    const PERIOD: Duration = POLL_INTERVAL;
    const IS_ON_EVERY_SERVER: bool = true;

    async fn pass(&mut self, server: &Server) -> Pass {
        server.root_keys().sync(&server.view(), server.keks().as_deref()).await;
        Ok(Next::Idle)
    }
}
