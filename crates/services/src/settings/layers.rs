//! The settings that travel with a [sent statement](crate::sent). `SET LOCAL` ends with its transaction, so it does not.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Layer, Settings};

type Texts = BTreeMap<String, String>;

fn texts(layer: &Layer) -> Texts {
    layer.iter().map(|(name, value)| (name.clone(), value.to_string())).collect()
}

fn layer(texts: &Texts) -> Layer {
    texts.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect()
}

impl Settings {
    /// The defaults, and the values of SET.
    pub fn layers(&self) -> (Texts, Texts) {
        (texts(&self.defaults), texts(&self.session))
    }

    /// The settings of the session that has these layers. It has checked the values.
    pub fn of_layers(defaults: &Texts, session: &Texts, unlisted: Option<Arc<str>>) -> Self {
        let mut settings = Settings::with_defaults(layer(defaults), unlisted);
        if !session.is_empty() {
            settings.adopt_layers(defaults, session);
        }
        settings
    }

    pub fn adopt_layers(&mut self, defaults: &Texts, session: &Texts) {
        let (defaults, session) = (layer(defaults), layer(session));
        if *self.defaults != defaults || *self.session != session {
            (self.defaults, self.session) = (Arc::new(defaults), Arc::new(session));
            self.recompute();
        }
    }
}
