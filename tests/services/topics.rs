//! Topics in memory and in the storage.

use actinic::{
    prelude::*,
    topic::{DurableTopic, Topic, TopicError},
};
use futures::{executor::block_on, StreamExt};
use serde::{Deserialize, Serialize};

use crate::{both, wait_until};

#[remote(num_cpus = 0)]
async fn sums(topic: Topic<u64>, count: usize) -> u64 {
    topic.subscribe_async().await.unwrap().take(count).fold(0, |sum, number| async move { sum + number.unwrap() }).await
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Author;

#[remote]
impl Author {
    fn new(_id: u64) -> Self {
        Self
    }

    fn writes(&mut self, number: u64) {
        DurableTopic::new("books").publish(number);
        Topic::new("books").publish(number);
        assert_ne!(number, 13);
    }
}

/// Its key is its name as a subscriber.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Reader {
    name: String,
    /// Where a subscription of the hook `started` has begun.
    #[serde(skip)]
    began_at: Option<u64>,
}

#[remote]
impl Reader {
    fn new(name: String) -> Self {
        Self { name, began_at: None }
    }

    #[hook]
    fn started(&mut self) {
        self.began_at = Some(DurableTopic::<u64>::new("reviews").subscribe(&self.name).unwrap().offset());
    }

    fn reads(&mut self, completes: bool) -> u64 {
        let mut reviews = DurableTopic::<u64>::new("reviews").subscribe(&self.name).unwrap();
        assert!(self.began_at.take().is_none_or(|offset| offset == reviews.offset()));
        let review = reviews.recv().unwrap();
        reviews.ack().get().unwrap();
        assert!(completes);
        review
    }
}

both! {
    // Guarantee: A subscriber gets the messages of a topic in order, or learns of the gap.
    // Also tested by `a_slow_subscriber_blocks_try_publish_and_learns_its_loss`, `a_silent_subscriber_is_removed`,
    // `a_durable_subscriber_resumes_after_its_last_ack`.
    fn each_subscriber_gets_each_message_in_order(rt: Runtime) {
        let topic = Topic::<u64>::new("numbers");
        let (mut own, others) = (topic.subscribe().unwrap(), [sums.remote(&topic, 500), sums.remote(&topic, 500)]);
        wait_until("all have subscribed", || topic.subscribers().get().unwrap() == 3);
        (0..500).for_each(|number| drop(topic.publish(number)));
        assert!((0..500).all(|number| own.recv().unwrap() == number));
        assert_eq!(rt.get(others).unwrap(), [124_750; 2]);
        assert_eq!(own.recv_timeout(Duration::from_millis(10)), Err(TopicError::TimedOut));
        drop(own);
        wait_until("all have left", || topic.subscribers().get().unwrap() == 0);
    }

    fn a_slow_subscriber_blocks_try_publish_and_learns_its_loss(rt: Runtime) {
        let topic = Topic::<u64>::new("numbers").capacity(2);
        let mut slow = topic.subscribe().unwrap();
        assert_eq!(rt.get([1, 2, 3].map(|number| topic.try_publish(number))).unwrap(), [true, true, false]);
        rt.get([4, 5, 6].map(|number| topic.publish(number))).unwrap();
        assert_eq!([slow.recv(), slow.recv(), slow.recv()], [Err(TopicError::Lagged(3)), Ok(5), Ok(6)]);
        assert!(rt.get(topic.try_publish(7)).unwrap());
        rt.get(Topic::<String>::new("numbers").publish("eight".to_owned())).unwrap();
        assert!(slow.recv() == Ok(7) && matches!(slow.recv(), Err(TopicError::Failed(_))));
    }

    fn a_durable_subscriber_resumes_after_its_last_ack(rt: Runtime) {
        let topic = DurableTopic::<u64>::new("orders").capacity(3);
        let mut first = topic.subscribe("billing").unwrap();
        assert_eq!(rt.get([0, 1, 2, 3].map(|number| topic.try_publish(number))).unwrap(), [true, true, true, false]);
        assert_eq!((first.recv(), rt.get(first.ack()), first.recv()), (Ok(0), Ok(()), Ok(1)));
        assert_eq!(topic.subscribe("billing").unwrap().recv(), Ok(1));
        rt.get([3, 4].map(|number| topic.publish(number))).unwrap();
        let replayed: Vec<_> = block_on(topic.replay(0).unwrap().take(4).collect());
        assert_eq!(replayed, [Err(TopicError::Lagged(2)), Ok(2), Ok(3), Ok(4)]);
    }

    fn a_publication_is_part_of_the_write_of_a_durable_call(rt: Runtime) {
        let (mut stored, mut live) = (DurableTopic::<u64>::new("books").replay(0).unwrap(), Topic::<u64>::new("books").subscribe().unwrap());
        let calls = [12, 13, 14].map(|number| Author::of(1).writes(number));
        assert!(rt.get(&calls[1]).is_err());
        assert_eq!([stored.recv(), stored.recv(), live.recv(), live.recv()], [Ok(12), Ok(14), Ok(12), Ok(14)]);
    }

    fn an_ack_is_part_of_the_write_of_a_durable_call(rt: Runtime) {
        let topic = DurableTopic::<u64>::new("reviews");
        rt.get([1, 2, 3, 4].map(|review| topic.publish(review))).unwrap();
        let calls = [false, true, true, false, true, false, true].map(|completes| Reader::of("critic")  .reads(completes));
        assert_eq!(calls.iter().filter_map(|call| call.get().ok()).collect::<Vec<_>>(), [1, 2, 3, 4]);
        wait_until("the ack arrives", || topic.subscribe("critic").unwrap().offset() == 4);
    }

    fn an_oversized_publication_fails_no_subscriber(rt: Runtime) {
        let topic = DurableTopic::<String>::new("files");
        let mut reader = topic.replay(0).unwrap();
        for _ in 0..20 {
            assert_eq!(reader.recv_timeout(Duration::from_millis(5)), Err(TopicError::TimedOut));
            let error = rt.get(topic.publish("x".repeat(1 << 20))).unwrap_err();
            assert!(error.to_string().contains("too many for this storage"), "{error}");
        }
        topic.publish("small".to_owned());
        assert_eq!(reader.recv().unwrap(), "small");
    }

    fn a_drain_closes_waiting_subscriptions(rt: Runtime) {
        let mut subscription = Topic::<u64>::new("quiet").subscribe().unwrap();
        assert_eq!(subscription.recv_timeout(Duration::from_millis(10)), Err(TopicError::TimedOut));
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(subscription.recv(), Err(TopicError::Closed));
    }
}

both! {
    // Guarantee: A named subscription has one reader at a time.
    fn a_standby_continues_after_the_last_acknowledged_message(rt: Runtime) {
        let orders = DurableTopic::<u32>::new("orders");
        let mut replicas: Vec<_> = (0..3).map(|_| orders.subscribe("billing").unwrap()).collect();
        rt.get([1, 2].map(|order| orders.publish(order))).unwrap();
        let mut reader = replicas.pop().unwrap();
        assert_eq!(reader.recv(), Ok(1));
        rt.get(reader.ack()).unwrap();
        for standby in &mut replicas {
            assert_eq!(standby.recv_timeout(Duration::from_millis(300)), Err(TopicError::TimedOut));
        }
        drop(reader);
        assert_eq!(replicas[0].recv(), Ok(2));
        assert_eq!(replicas[1].recv_timeout(Duration::from_millis(300)), Err(TopicError::TimedOut));
    }
}
