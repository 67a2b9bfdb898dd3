//! The database in which the cluster makes users ends, hangs, or has a full disk.

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Effect, Fault, Kind, Scene};
use crate::database::Control;

pub struct DatabaseFault {
    begins: Control,
    ends: Control,
    met: bool,
}

impl DatabaseFault {
    pub fn new(kind: Kind) -> Self {
        let (begins, ends) = match kind {
            Kind::DatabaseHangs => (Control::Pause, Control::Resume),
            Kind::DatabaseFull => (Control::Fill, Control::Free),
            _ => (Control::Kill, Control::Start),
        };
        Self { begins, ends, met: false }
    }
}

impl Fault for DatabaseFault {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            if let Some(database) = &scene.shared.database {
                database.act(self.begins).await?;
                self.met = !database.takes_changes().await;
            }
            Ok(())
        }
        .boxed()
    }

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        async move {
            match &scene.shared.database {
                Some(database) => database.act(self.ends).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn effects(&self, _scene: &Scene<'_>) -> Vec<Effect> {
        Vec::new()
    }

    fn exercised(&self) -> Result<(), String> {
        if self.met { Ok(()) } else { Err("the database took changes all the same".to_owned()) }
    }
}
