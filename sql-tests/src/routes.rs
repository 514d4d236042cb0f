//! Sends a client's query strings by another route of the protocol. Answers must be equal on all routes.
//!
//! A [`Relay`] stands between the client and the server, so every runner gets the routes by its connection string.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_postgres::config::{Config, Host};

/// A way from a statement's text to its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// A query string.
    Simple,
    /// A query string whose template is planned at its first use.
    Template,
    /// Parse, Bind, Execute and Sync.
    Extended,
    /// An Execute for each row.
    Limited,
    /// An Execute among others before one Sync.
    Pipelined,
    /// PREPARE and EXECUTE.
    Prepared,
}

impl Route {
    const ALL: [Route; 6] =
        [Route::Simple, Route::Template, Route::Extended, Route::Limited, Route::Pipelined, Route::Prepared];

    /// The name for `MERIDIAN_ROUTE`, and for `skipif` in a record that asks how it was sent.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The route of a file. `MERIDIAN_ROUTE` names one for all files, or is the seed that deals them out. Six seeds in a
    /// row give each file each route.
    pub fn of(file: &std::path::Path) -> Route {
        let Ok(wish) = std::env::var("MERIDIAN_ROUTE") else { return Route::Simple };
        Route::ALL.into_iter().find(|route| route.name() == wish).unwrap_or_else(|| {
            let seed: u32 = wish.parse().expect("MERIDIAN_ROUTE is the name of a route, or a number");
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(file.file_name()) as u32;
            Route::ALL[(hash as usize + seed as usize) % Route::ALL.len()]
        })
    }
}

/// Listens on a loopback port until it is dropped. The server must ask for no password.
pub struct Relay {
    /// The connection string that takes the route.
    pub url: String,
    listener: Option<JoinHandle<()>>,
}

impl Relay {
    /// Puts a route in front of the server at `url`, which is a list of `key=value`.
    pub async fn start(url: &str, route: Route) -> Relay {
        match route {
            Route::Simple => return Relay { url: url.to_owned(), listener: None },
            Route::Template => {
                let url = crate::client::with_setting(url, "plan_cache_mode=force_generic_plan");
                return Relay { url, listener: None };
            }
            _ => {}
        }
        let config: Config = url.parse().unwrap();
        let [Host::Tcp(host)] = config.get_hosts() else { panic!("a route needs one TCP host: {url}") };
        let server = (host.clone(), config.get_ports()[0]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let rest = url.split(' ').filter(|pair| !pair.starts_with("host=") && !pair.starts_with("port="));
        let (port, rest) = (listener.local_addr().unwrap().port(), rest.collect::<Vec<_>>().join(" "));
        let listener = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = Wire::new(TcpStream::connect(&server).await.unwrap());
                tokio::spawn(Connection { client: Wire::new(client), server, route }.serve());
            }
        });
        Relay { url: format!("host=127.0.0.1 port={port} sslmode=disable {rest}"), listener: Some(listener) }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.listener.iter().for_each(JoinHandle::abort);
    }
}

struct Wire(BufStream<TcpStream>);

impl Wire {
    fn new(stream: TcpStream) -> Wire {
        stream.set_nodelay(true).unwrap();
        Wire(BufStream::new(stream))
    }

    async fn read_body(&mut self) -> io::Result<Vec<u8>> {
        let mut body = vec![0; self.0.read_u32().await? as usize - 4];
        self.0.read_exact(&mut body).await?;
        Ok(body)
    }

    async fn write_body(&mut self, body: &[u8]) -> io::Result<()> {
        self.0.write_u32(body.len() as u32 + 4).await?;
        self.0.write_all(body).await
    }

    /// Sends what is buffered, and waits for a message.
    async fn read(&mut self) -> io::Result<(u8, Vec<u8>)> {
        self.0.flush().await?;
        Ok((self.0.read_u8().await?, self.read_body().await?))
    }

    async fn write(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        self.0.write_u8(kind).await?;
        self.write_body(body).await
    }

    /// Parse, Bind and Describe of the unnamed portal.
    async fn bind(&mut self, sql: &str) -> io::Result<()> {
        self.write(b'P', format!("\0{sql}\0\0\0").as_bytes()).await?;
        self.write(b'B', &[0; 8]).await?;
        self.write(b'D', b"P\0").await
    }

    async fn execute(&mut self, max_rows: u8) -> io::Result<()> {
        self.write(b'E', &[0, 0, 0, 0, max_rows]).await
    }
}

/// The messages that the answer to a query string lacks.
const OF_EXTENDED: &[u8] = b"123ns";
/// Those, and the answer of a statement that the client has not sent. Its error is passed on.
const OF_OTHERS: &[u8] = b"123nsTDC";

struct Connection {
    client: Wire,
    server: Wire,
    route: Route,
}

impl Connection {
    /// Ends when either side has closed.
    async fn serve(mut self) -> io::Result<()> {
        let startup = self.client.read_body().await?;
        self.server.write_body(&startup).await?;
        self.pass_until(b"Z", b"").await?;
        loop {
            let (kind, body) = self.client.read().await?;
            let text = std::str::from_utf8(&body).ok().and_then(|text| text.strip_suffix('\0'));
            match text.filter(|sql| kind == b'Q' && is_one_statement(sql)) {
                Some(sql) => self.reroute(sql).await?,
                None => {
                    self.server.write(kind, &body).await?;
                    if matches!(kind, b'Q' | b'S' | b'X') {
                        self.pass_until(b"Z", b"").await?;
                    }
                }
            }
        }
    }

    /// Passes the server's messages on, but for the `hidden` kinds. Returns the last.
    async fn pass_until(&mut self, ends: &[u8], hidden: &[u8]) -> io::Result<(u8, Vec<u8>)> {
        loop {
            let (kind, body) = self.server.read().await?;
            if !hidden.contains(&kind) {
                self.client.write(kind, &body).await?;
            }
            if kind == b'E' {
                // The server may close the connection next.
                self.client.0.flush().await?;
            }
            if ends.contains(&kind) {
                return Ok((kind, body));
            }
        }
    }

    async fn reroute(&mut self, sql: &str) -> io::Result<()> {
        let verb = sql.split_whitespace().next().unwrap_or_default().to_lowercase();
        let writes = ["insert", "update", "delete", "merge"].contains(&&*verb);
        let is_plannable = writes || ["select", "with", "values", "table"].contains(&&*verb);
        match self.route {
            Route::Pipelined if is_plannable => return self.pipeline(sql, writes).await,
            Route::Prepared if is_plannable => self.prepare(sql).await?,
            Route::Limited => self.fetch_each_row(sql).await?,
            _ => {
                self.server.bind(sql).await?;
                self.server.execute(0).await?;
            }
        }
        self.server.write(b'S', b"").await?;
        self.pass_until(b"Z", OF_EXTENDED).await.map(drop)
    }

    async fn fetch_each_row(&mut self, sql: &str) -> io::Result<()> {
        self.server.bind(sql).await?;
        let (hidden, mut earlier_rows) = ([OF_EXTENDED, b"C".as_slice()].concat(), 0);
        loop {
            self.server.write(b'H', b"").await?;
            match self.pass_until(b"TsnCE", &hidden).await? {
                (b'T', _) => {}
                (b's', _) => earlier_rows += 1,
                (b'n', _) => return self.server.execute(1).await,
                (b'C', tag) => return self.client.write(b'C', &whole_tag(&tag, earlier_rows)).await,
                _ => return Ok(()),
            }
            self.server.execute(1).await?;
        }
    }

    /// A query follows the statement. One precedes a write too, which must then take its snapshot along.
    async fn pipeline(&mut self, sql: &str, writes: bool) -> io::Result<()> {
        let all = [("SELECT 1", OF_OTHERS), (sql, OF_EXTENDED), ("SELECT 2", OF_OTHERS)];
        let all = &all[usize::from(!writes)..];
        for (sql, _) in all {
            self.server.bind(sql).await?;
            self.server.execute(0).await?;
        }
        self.server.write(b'S', b"").await?;
        for (_, hidden) in all {
            if self.pass_until(b"CE", hidden).await?.0 == b'E' {
                break;
            }
        }
        self.pass_until(b"Z", OF_OTHERS).await.map(drop)
    }

    async fn prepare(&mut self, sql: &str) -> io::Result<()> {
        self.server.write(b'Q', format!("PREPARE routed AS {sql}\0").as_bytes()).await?;
        let is_prepared = self.pass_until(b"CE", b"C").await?.0 == b'C';
        self.pass_until(b"Z", b"Z").await?;
        if is_prepared {
            self.server.write(b'Q', b"EXECUTE routed\0").await?;
            self.pass_until(b"Z", b"Z").await?;
        }
        // Unlike DEALLOCATE, this works in a failed block.
        self.server.write(b'C', b"Srouted\0").await
    }
}

/// The tag that a query string would get. That of a suspended portal counts only the rows of its last Execute.
fn whole_tag(tag: &[u8], earlier_rows: u64) -> Vec<u8> {
    let text = String::from_utf8_lossy(tag);
    let (verb, count) = text.trim_end_matches('\0').rsplit_once(' ').unwrap_or_default();
    match count.parse::<u64>() {
        Ok(count) => format!("{verb} {}\0", count + earlier_rows).into_bytes(),
        Err(_) => tag.to_vec(),
    }
}

/// `false` for a text with a semicolon or a parameter outside of quotes, which only a query string takes as it is.
fn is_one_statement(sql: &str) -> bool {
    let mut rest = sql.trim_end().trim_end_matches(';');
    while let Some(at) = rest.find(['\'', '"', '$', ';']) {
        rest = &rest[at..];
        let tag = rest[1..].find(|c: char| !c.is_ascii_alphabetic() && c != '_').map(|end| end + 1);
        let quote = match (rest.as_bytes()[0], tag) {
            (b'\'' | b'"', _) => &rest[..1],
            (b'$', Some(end)) if rest[end..].starts_with('$') => &rest[..=end],
            _ => return false,
        };
        let Some((_, after)) = rest[quote.len()..].split_once(quote) else { return false };
        rest = after;
    }
    true
}

#[cfg(test)]
mod tests {
    #[test]
    fn semicolons_count_only_outside_of_quotes() {
        for one in ["SELECT 1;", "SELECT ';', \";\"", "DO $a$ BEGIN PERFORM $$;$$; END $a$"] {
            assert!(super::is_one_statement(one), "{one}");
        }
        for other in ["SELECT 'a'; SELECT 2", "SELECT $1", "SELECT 'a"] {
            assert!(!super::is_one_statement(other), "{other}");
        }
    }
}
