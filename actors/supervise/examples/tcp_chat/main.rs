//! A TCP chat that survives the panics of its sessions and its room.
//!
//! `cargo run -p actinic-supervise --example tcp_chat` plays a short scene. With `-- 127.0.0.1:7000` it serves clients such as
//! `nc 127.0.0.1 7000`: try `hello`, `/me waves` and `/roll 6`, then `/roll 0` and `/me`.

mod chat;

use std::{error::Error, net::SocketAddr, time::Duration};

// This import is the only change from bare Actix, where both functions are `Actor::create`.
use actinic_supervise::{create as start_session, restartable as start_room};
use futures::{SinkExt, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Framed, LinesCodec};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

#[actix::main]
async fn main() -> Result {
    let room = chat::open_room();
    if let Some(address) = std::env::args().nth(1) {
        let listener = TcpListener::bind(address).await?;
        let local_address = listener.local_addr()?;
        println!("listening on {local_address}");
        return Ok(chat::serve(listener, room).await?);
    }

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    actix::spawn(chat::serve(listener, room.clone()));
    let played = tokio::time::timeout(Duration::from_secs(20), play_scene(address)).await?;
    let clients = played?;
    let members = room.send(chat::Request::Count).await?;
    assert_eq!(members, clients.len());
    Ok(())
}

/// Returns the clients that are still connected.
async fn play_scene(address: SocketAddr) -> Result<[Client; 2]> {
    let mut ada = Client::connect("guest1", address).await?;
    let mut ben = Client::connect("guest2", address).await?;
    let mut cleo = Client::connect("guest3", address).await?;
    ada.say("/me waves").await?;
    for client in [&mut ada, &mut ben, &mut cleo] {
        client.receive("* guest1 waves").await?;
    }

    println!("\nA session panics. It leaves the room, and its connection closes.");
    cleo.say("/me").await?;
    assert!(cleo.lines.next().await.is_none());
    ada.receive("* guest3 has left").await?;
    ben.receive("* guest3 has left").await?;

    println!("\nThe room panics. It restarts at the same address, and the sessions join again.");
    ben.say("/roll 0").await?;
    ada.receive("* welcome, guest1").await?;
    ben.receive("* welcome, guest2").await?;
    ben.say("sorry").await?;
    ada.receive("guest2: sorry").await?;
    ben.receive("guest2: sorry").await?;
    Ok([ada, ben])
}

struct Client {
    name: &'static str,
    lines: Framed<TcpStream, LinesCodec>,
}

impl Client {
    async fn connect(name: &'static str, address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        let mut client = Self { name, lines: Framed::new(socket, LinesCodec::new()) };
        client.receive(&format!("* welcome, {name}")).await?;
        Ok(client)
    }

    async fn say(&mut self, line: &str) -> Result {
        println!("{} sends    {line}", self.name);
        Ok(self.lines.send(line).await?)
    }

    async fn receive(&mut self, expected: &str) -> Result {
        let received = self.lines.next().await.ok_or("the server has closed the connection")?;
        let line = received?;
        println!("{} receives {line}", self.name);
        assert_eq!(line, expected);
        Ok(())
    }
}
