//! Serves one client. Its commands on streams are gathered and run together, so a pipeline costs one commit.

mod execute;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::admission::{Caller, Pass};
use dolomedes_raft::command::streams::{Action, ENTRY_BYTES, KEY_BYTES, NAME_BYTES, decode_fields};
use dolomedes_server::{
    api::{Api, Denial},
    service::{
        Role,
        streams::{MAX_CALL_BYTES, StreamError, weight},
    },
};
use resp_rs::resp3::Frame;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{
    arguments::{Arguments, Error, Result, SYNTAX},
    commands::{self, Command, Run},
    input::{End, Input, Words},
    memory::{Account, Held, Memory},
    output::{Output, status},
    parse::{Request, Shape},
    session::{Hello, Session},
};

/// An entry, with room for its key and for the lengths of many fields.
const MAX_REQUEST_BYTES: usize = ENTRY_BYTES + (256 << 10);
const MAX_ANONYMOUS_BYTES: usize = 16 << 10;
/// How long a client gets to read the error that ends its connection.
const LINGER: Duration = Duration::from_secs(2);
const ENTRY_TOO_LARGE: &str = "ERR the request is too large; an entry has at most 1 MiB of fields and values";
const NO_TOKEN: &str = "NOAUTH Authentication required.";
/// The least that a command counts in a transaction.
const QUEUED_BYTES: usize = 32;

/// What all connections of a port use.
pub(crate) struct Shared {
    pub api: Api,
    pub memory: Memory,
    pub stopping: CancellationToken,
}

/// Ends a connection, after this error if there is one. No later command of its pipeline may run.
struct Close(Option<Error>);

impl From<StreamError> for Close {
    fn from(error: StreamError) -> Self {
        // Clients repeat a command after CLUSTERDOWN, which is safe only if it has had no effect.
        let code = if matches!(error, StreamError::Unknown) { "ERR" } else { "CLUSTERDOWN" };
        Self(Some(format!("{code} {error}").into()))
    }
}

/// A command between `MULTI` and `EXEC`.
enum Queued {
    Streams(Request),
    Session(fn(&mut Session, &mut Arguments<'_>) -> Result<Frame>, Words),
    Failed(Error),
}

#[derive(Default)]
struct Transaction {
    commands: Vec<Queued>,
    bytes: usize,
    is_refused: bool,
    held: Option<Held>,
}

struct Connection<'a, R> {
    shared: &'a Shared,
    pass: &'a Arc<Pass>,
    account: Account,
    input: Input<R>,
    output: Output,
    session: Session,
    token: Option<String>,
    role: Option<Role>,
    /// Requests that have not run yet. They go before any other reply.
    gathered: Vec<Request>,
    transaction: Option<Transaction>,
}

pub(crate) async fn serve(shared: &Shared, socket: impl AsyncRead + AsyncWrite, pass: &Arc<Pass>, id: u64) {
    let account = shared.memory.account();
    let (reading, writing) = tokio::io::split(socket);
    let (output, writing) = Output::new(writing, account.clone());
    let connection = Connection {
        shared,
        pass,
        input: Input::new(reading, account.clone()),
        account: account.clone(),
        output,
        session: Session { id, ..Session::default() },
        token: None,
        role: None,
        gathered: Vec::new(),
        transaction: None,
    };

    let serving = async { tokio::try_join!(async { Ok(connection.run().await) }, writing) };
    if let Some(Ok((Some(input), ()))) = account.evicted.run_until_cancelled(Box::pin(serving)).await {
        let _ = timeout(LINGER, input.discard()).await;
    }
}

impl<R: AsyncRead + Unpin> Connection<'_, R> {
    /// Returns the input if the client may still be sending.
    async fn run(mut self) -> Option<Input<R>> {
        let Err(Close(error)) = self.serve_requests().await;
        if let Some(error) = &error {
            self.session.replies.error(error);
        }
        self.output.send(&mut self.session.replies).await;
        error.map(|_| self.input)
    }

    async fn serve_requests(&mut self) -> Result<std::convert::Infallible, Close> {
        if !self.shared.api.is_secure() {
            self.admit(Role::Admin)?;
        }
        loop {
            let limit = if self.role.is_some() { MAX_REQUEST_BYTES } else { MAX_ANONYMOUS_BYTES };
            let requests = self.shared.stopping.run_until_cancelled(self.input.requests(limit)).await;
            let requests = match requests.unwrap_or(Err(End::Closed)) {
                Ok(requests) => requests,
                Err(End::TooLarge) if self.role.is_some() => {
                    // The connection stays open, or a client would repeat its whole pipeline.
                    let error = self.refuse(ENTRY_TOO_LARGE.into());
                    self.reply(Err(error));
                    self.output.send(&mut self.session.replies).await;
                    self.input.skip_request().await.map_err(|_| Close(None))?;
                    continue;
                }
                Err(End::TooLarge) => return Err(Close(Some(NO_TOKEN.into()))),
                Err(End::Malformed) => {
                    return Err(Close(Some("ERR Protocol error: expected an array of bulk strings".into())));
                }
                Err(End::Closed) => return Err(Close(None)),
            };

            self.check_token().await?;
            for words in requests {
                self.handle(&words).await?;
            }
            self.run_gathered().await?;
            self.output.send(&mut self.session.replies).await;
        }
    }

    async fn handle(&mut self, words: &[Bytes]) -> Result<(), Close> {
        // A web page can make a browser post to this port, with commands in the body.
        if words
            .first()
            .is_some_and(|word| word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:"))
        {
            return Err(Close(None));
        }

        let found = commands::find(words).and_then(|found| self.permit(found.0).map(|()| found));
        let reply = match found {
            Ok((command, arguments)) => self.run_command(command, arguments).await?,
            Err(error) => Some(Err(self.refuse(error))),
        };
        let Some(reply) = reply else { return Ok(()) };
        self.run_gathered().await?;
        self.reply(reply);
        self.send_if_large().await;
        Ok(())
    }

    /// Returns the reply, unless that is given elsewhere.
    async fn run_command(
        &mut self,
        command: &Command,
        mut arguments: Arguments<'_>,
    ) -> Result<Option<Result<Frame>>, Close> {
        let in_transaction = self.transaction.is_some();
        Ok(Some(match command.run {
            Run::Streams(parse) => match parse(&mut arguments).map(|request| self.check_room(request)) {
                Ok(Err(error)) => Err(self.refuse(error)),
                Ok(Ok(request)) if in_transaction => {
                    self.queue(weight(&request.ops), Queued::Streams(request))
                }
                Err(error) if in_transaction => self.queue(error.len(), Queued::Failed(error)),
                Err(error) => Err(error),
                Ok(Ok(request @ Request { shape: Shape::Read { block: Some(max_wait), .. }, .. })) => {
                    self.run_gathered().await?;
                    return self.read_blocking(request, max_wait).await.map(|()| None);
                }
                Ok(Ok(mut request)) => {
                    if !self.gathered.last_mut().is_some_and(|last| last.absorb(&mut request)) {
                        self.gathered.push(request);
                    }
                    return Ok(None);
                }
            },
            Run::Session(run) if in_transaction => {
                let words = arguments.rest();
                self.queue(
                    words.iter().map(|word| word.len() + QUEUED_BYTES).sum(),
                    Queued::Session(run, words.to_vec()),
                )
            }
            Run::Session(run) => run(&mut self.session, &mut arguments),
            Run::Auth | Run::Hello if in_transaction => {
                Err(self.refuse("ERR Command not allowed inside a transaction".into()))
            }
            Run::Auth => self.auth(arguments.rest()).await?,
            Run::Hello => self.hello(&mut arguments).await?,
            Run::Multi if in_transaction => Err("ERR MULTI calls can not be nested".into()),
            Run::Multi => {
                self.transaction = Some(Transaction::default());
                Ok(status("OK"))
            }
            Run::Discard => {
                self.transaction.take().map(|_| status("OK")).ok_or("ERR DISCARD without MULTI".into())
            }
            Run::Exec => match self.transaction.take() {
                None => Err("ERR EXEC without MULTI".into()),
                Some(Transaction { is_refused: true, .. }) => {
                    Err("EXECABORT Transaction discarded because of previous errors.".into())
                }
                Some(transaction) => return self.run_transaction(transaction).await.map(|()| None),
            },
            Run::Quit => {
                self.run_gathered().await?;
                self.reply(Ok(status("OK")));
                return Err(Close(None));
            }
        }))
    }

    fn reply(&mut self, reply: Result<Frame>) {
        match reply {
            Ok(frame) => self.session.replies.put(&frame),
            Err(error) => self.session.replies.error(&error),
        }
    }

    /// A command that is refused also dooms its transaction.
    fn refuse(&mut self, error: Error) -> Error {
        if let Some(transaction) = &mut self.transaction {
            *transaction = Transaction { is_refused: true, ..Transaction::default() };
        }
        error
    }

    /// Redis has none of these limits, so a transaction that meets one is refused as a whole.
    fn check_room(&self, request: Request) -> Result<Request> {
        for op in &request.ops {
            if op.key.len() > KEY_BYTES {
                return Err(format!("ERR a key has at most {KEY_BYTES} bytes; use a shorter one").into());
            }
            if op.group().len().max(op.consumer().len()) > NAME_BYTES {
                return Err(format!("ERR a name has at most {NAME_BYTES} bytes; use a shorter one").into());
            }
        }

        let Some(Action::Add(add)) = request.ops.first().and_then(|op| op.action.as_ref()) else {
            let fits = weight(&request.ops) <= MAX_CALL_BYTES;
            return if fits { Ok(request) } else { Err("ERR the command is too large; split it".into()) };
        };
        // The lengths of the fields do not count.
        let bytes = || decode_fields(&add.fields).unwrap_or_default().iter().map(Bytes::len).sum::<usize>();
        if add.fields.len() > ENTRY_BYTES && bytes() > ENTRY_BYTES {
            return Err(ENTRY_TOO_LARGE.into());
        }
        match self.shared.api.supervisor.disk_shortage() {
            Some(shortage) => Err(format!("OOM {shortage}, or trim streams").into()),
            None => Ok(request),
        }
    }

    fn queue(&mut self, bytes: usize, command: Queued) -> Result<Frame> {
        if let Some(transaction) = self.transaction.as_mut().filter(|transaction| !transaction.is_refused) {
            transaction.bytes += bytes.max(QUEUED_BYTES);
            if transaction.bytes > MAX_CALL_BYTES {
                return Err(self.refuse(
                    "ERR a transaction has at most 2 MiB; split it, or use a pipeline without MULTI".into(),
                ));
            }
            transaction.commands.push(command);
            let bytes = 2 * transaction.bytes + transaction.commands.len() * size_of::<(Queued, Action)>();
            transaction.held = self.account.hold_if_large(bytes);
        }
        Ok(status("QUEUED"))
    }

    fn permit(&self, command: &Command) -> Result<()> {
        if command.roles.is_empty() {
            return Ok(());
        }
        let role = self.role.ok_or(NO_TOKEN)?;
        if command.roles.iter().any(|needed| role.includes(*needed)) {
            return Ok(());
        }
        let (name, role, needed) = (command.name, role.name(), command.roles[0].name());
        Err(format!("NOPERM a token with the role {role} may not run the '{name}' command; use one with the role {needed}").into())
    }

    fn admit(&mut self, role: Role) -> Result<(), Close> {
        let seat = self.pass.admit(Caller::Client);
        seat.map_err(|_| Close(Some("ERR max number of clients reached".into())))?;
        self.role = Some(role);
        Ok(())
    }

    /// A token may be revoked, or expire, while its connection is open.
    async fn check_token(&mut self) -> Result<(), Close> {
        let Some(token) = &self.token else { return Ok(()) };
        match self.shared.api.role(token).await {
            Ok(_) => Ok(()),
            Err(Denial::Invalid(reason)) => Err(Close(Some(format!("NOAUTH {reason}").into()))),
            Err(Denial::Unavailable(reason)) => Err(StreamError::Unavailable(reason).into()),
        }
    }

    async fn log_in(&mut self, password: &[u8]) -> Result<Result<()>, Close> {
        self.run_gathered().await?;
        let token = String::from_utf8_lossy(password).trim().to_owned();
        match self.shared.api.role(&token).await {
            Ok(role) => self.admit(role)?,
            Err(Denial::Invalid(reason)) => {
                return Ok(Err(format!(
                    "WRONGPASS invalid username-password pair or user is disabled: {reason}"
                )
                .into()));
            }
            Err(Denial::Unavailable(reason)) => return Err(StreamError::Unavailable(reason).into()),
        }
        self.token = Some(token);
        Ok(Ok(()))
    }

    /// The name of the user does not matter.
    async fn auth(&mut self, words: &[Bytes]) -> Result<Result<Frame>, Close> {
        let ([password] | [_, password]) = words else { return Ok(Err(SYNTAX)) };
        Ok(self.log_in(password).await?.map(|()| status("OK")))
    }

    async fn hello(&mut self, arguments: &mut Arguments<'_>) -> Result<Result<Frame>, Close> {
        self.run_gathered().await?;
        let hello = match Hello::parse(arguments) {
            Ok(hello) => hello,
            Err(error) => return Ok(Err(error)),
        };
        let allowed = match &hello.password {
            Some(password) => self.log_in(password).await?,
            None => self.role.map(drop).ok_or(NO_TOKEN.into()),
        };
        Ok(allowed.map(|()| hello.apply(&mut self.session)))
    }
}
