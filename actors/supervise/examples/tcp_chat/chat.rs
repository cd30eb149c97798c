//! A line-based TCP chat in plain Actix: one room, and a session for each connection.
//!
//! It has two bugs on purpose: `/me` without a text panics in the session, and `/roll 0` panics in the room.
//! The parent module supplies `start_room` and `start_session`, and so decides what follows a panic.

use std::{collections::BTreeMap, io, time::Duration};

use actix::{
    io::{FramedWrite, WriteHandler},
    prelude::*,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};

use super::{start_room, start_session};

/// After a restart of the room, a client misses all lines until the next heartbeat of its session.
const HEARTBEAT: Duration = Duration::from_millis(200);
const LINE_BYTES_MAX: usize = 1024;

pub(crate) fn open_room() -> Addr<Room> {
    start_room(|_ctx| Room::default())
}

/// Starts a session for each connection.
pub(crate) async fn serve(listener: TcpListener, room: Addr<Room>) -> io::Result<()> {
    for number in 1_u64.. {
        let (socket, _) = listener.accept().await?;
        connect(format!("guest{number}"), socket, room.clone());
    }
    Ok(())
}

/// Starts the session of one connection.
pub(crate) fn connect(name: String, socket: impl AsyncRead + AsyncWrite + 'static, room: Addr<Room>) {
    let (reader, writer) = tokio::io::split(socket);
    start_session(|ctx| {
        ctx.add_stream(FramedRead::new(reader, LinesCodec::new_with_max_length(LINE_BYTES_MAX)));
        Session { name, room, writer: FramedWrite::new(Box::new(writer), LinesCodec::new(), ctx) }
    });
}

#[derive(Default)]
pub(crate) struct Room {
    members: BTreeMap<String, Recipient<Line>>,
}

/// The result is the number of members after the request.
#[derive(Message)]
#[rtype(result = "usize")]
pub(crate) enum Request {
    /// Changes nothing if the session is a member already.
    Join {
        name: String,
        session: Recipient<Line>,
    },
    Leave {
        name: String,
    },
    Say {
        line: String,
    },
    Roll {
        name: String,
        sides: u32,
    },
    Count,
}

impl Room {
    fn broadcast(&self, line: &str) {
        for session in self.members.values() {
            session.do_send(Line(line.to_owned()));
        }
    }
}

impl Actor for Room {
    type Context = Context<Self>;
}

impl Handler<Request> for Room {
    type Result = usize;

    fn handle(&mut self, request: Request, _ctx: &mut Context<Self>) -> usize {
        match request {
            Request::Join { name, session } => {
                let is_new = self.members.insert(name.clone(), session.clone()).is_none();
                if is_new {
                    session.do_send(Line(format!("* welcome, {name}")));
                }
            }
            Request::Leave { name } => {
                self.members.remove(&name);
                self.broadcast(&format!("* {name} has left"));
            }
            Request::Say { line } => self.broadcast(&line),
            // The bug: `sides` can be 0.
            Request::Roll { name, sides } => self.broadcast(&format!("* {name} rolls {}", fastrand::u32(1..=sides))),
            Request::Count => {}
        }
        self.members.len()
    }
}

pub(crate) struct Session {
    name: String,
    room: Addr<Room>,
    writer: FramedWrite<String, Box<dyn AsyncWrite + Unpin>, LinesCodec>,
}

/// A line for the client of a session.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Line(String);

impl Session {
    /// The session joins again at each heartbeat, since a restarted room has no members.
    fn join(&mut self, ctx: &mut Context<Self>) {
        if self.room.connected() {
            self.room.do_send(Request::Join { name: self.name.clone(), session: ctx.address().recipient() });
        } else {
            ctx.stop();
        }
    }
}

impl Actor for Session {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.join(ctx);
        ctx.run_interval(HEARTBEAT, Self::join);
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        self.room.do_send(Request::Leave { name: self.name.clone() });
    }
}

impl StreamHandler<Result<String, LinesCodecError>> for Session {
    fn handle(&mut self, line: Result<String, LinesCodecError>, ctx: &mut Context<Self>) {
        let Ok(line) = line else {
            ctx.stop();
            return;
        };
        let name = self.name.clone();
        let words: Vec<&str> = line.splitn(2, ' ').collect();
        let request = match words[..] {
            // The bug: there may be no second word.
            ["/me", ..] => Request::Say { line: format!("* {name} {}", words[1]) },
            ["/roll", sides] => Request::Roll { name, sides: sides.parse().unwrap_or(6) },
            _ => Request::Say { line: format!("{name}: {line}") },
        };
        self.room.do_send(request);
    }
}

impl Handler<Line> for Session {
    type Result = ();

    fn handle(&mut self, Line(line): Line, _ctx: &mut Context<Self>) {
        self.writer.write(line);
    }
}

impl WriteHandler<LinesCodecError> for Session {}
