//! `Tenure`: the use of one partition's rows by one host, from the claim of the partition until its release or loss.
//! A tenure is the shell around the [ledger](actinic_actors::entities::core::ledger).

mod removals;

use std::{
    ops::Range,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        Arc, OnceLock, Weak,
    },
};

use actinic_actors::{
    entities::{
        core::ledger::{
            reminders::{self, Read, Schedule},
            Addressee, Failure, Lane, LedgerCore, Outgoing, Receipt, Seen, UnixMs,
        },
        gauges::{self, Share},
    },
    error::{KnownCause, TaskError, TaskErrorKind},
    panics,
    sorted::SortedMap,
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::{refusal::Link, trial::is_verdict, Host};
use crate::{
    entity::{
        class,
        pace::now_ms,
        record::{
            address::Address,
            identity::CallId,
            released,
            rows::{self, Change, REMINDER},
            wire::{from_stored, stored_record, Action, Message, Outcome},
        },
        warning::warn,
    },
    storage::{each_row_from, successor, Page, Row, Scan, Storage, StorageError},
};
use actinic_actors::call_policy::CallPolicy;

/// The maximum number of undelivered messages of a partition.
const OUTBOX_LEN_MAX: usize = 1_000_000;
/// A message that has outlived this many epochs of its outbox needs a trial.
const SUSPECT_EPOCHS: u64 = 2;
/// The number of rows that a sweep reads between two checks of the due reminders.
const SWEEP_PAGE_LEN: usize = 256;
/// A time in the past, which wakes the clock at once.
const AT_ONCE: UnixMs = 0;

/// The error for [`Seen::Early`].
pub(super) fn too_early(to: &Address, method: &str) -> TaskError {
    let error = to.not_run(method, "an earlier message of its sender has not run");
    error.with_known_cause(Some(KnownCause::EarlyMessage))
}

fn warn_of_missed_ticks(message: &[u8]) {
    let Ok(Message { to, action: Action::Call { method, .. } }) = from_stored(message) else { return };
    let name = format!("{}.{method}", to.class_name());
    actinic_actors::report::warn_once_for(&format!("ticks {name}"), || {
        format!("a reminder for `{name}` has missed several dates, and fires once for all; let the method catch up by `actinic::now()`")
    });
}

fn addressee(message: &[u8]) -> Addressee {
    let Ok(Message { to, action }) = from_stored(message) else { return Addressee::default() };
    let lane = match action {
        // A method that this build lacks belongs to another version of the program, and gets the strictest order.
        Action::Call { method, .. } => {
            class::named(to.class_name()).and_then(|class| class.lane(&method)).unwrap_or(Lane::Exclusive)
        }
        _ => Lane::Ledger,
    };
    Addressee { entity: to.id().0, lane }
}

fn policy(message: &[u8], error: &TaskError) -> CallPolicy {
    if is_verdict(error) || KnownCause::TakenBack.explains(error) {
        return CallPolicy::default().max_attempts(1);
    }
    let Ok(Message { to, action: Action::Call { method, .. } }) = from_stored(message) else {
        return CallPolicy::default();
    };
    let Some(class) = class::named(to.class_name()) else { return CallPolicy::default() };
    let policy = class.policy(&method);
    // The `Err` of an entity that is not durable undoes nothing, so a further attempt would repeat its changes.
    let keeps_changes = !class.is_durable() && matches!(error.kind(), TaskErrorKind::Failed { .. });
    if keeps_changes || KnownCause::RefusedRow.explains(error) {
        policy.max_attempts(policy.max_attempts.unwrap_or(1))
    } else {
        policy
    }
}

fn retention_of(message: &[u8]) -> Option<u64> {
    let Message { to, .. } = from_stored(message).ok()?;
    let class = class::named(to.class_name())?;
    let retention = class.settings().set_aside_retention?;
    Some(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX))
}

fn earliest(one: Option<UnixMs>, other: Option<UnixMs>) -> Option<UnixMs> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

fn damaged(partition: u16, key: &[u8]) -> StorageError {
    StorageError::new(
        format!("partition {partition}"),
        format!("the row {key:02x?} is damaged; restore it from a backup"),
    )
}

/// The effects of one call, which are written together.
#[derive(Default)]
pub(super) struct Transaction {
    pub(crate) changes: Vec<Change>,
    pub(crate) messages: Vec<Message>,
    /// The receipt of the call, with its stored answer.
    pub(crate) receipt: Option<(Receipt, Bytes)>,
    /// The entity of the call.
    pub(crate) entity: Option<Address>,
    /// The place of the write in its chain, if the entity has a table.
    pub(crate) link: Option<Link>,
}

pub(crate) struct Tenure {
    pub(crate) partition: u16,
    pub(crate) epoch: u64,
    /// Weak, since the results of calls can keep a tenure alive, and must not keep the storage open.
    storage: Weak<dyn Storage>,
    pub(crate) write_bytes_max: usize,
    ledger: Mutex<LedgerCore>,
    /// `None` once the tenure has ended.
    metrics: Mutex<Option<Share>>,
    /// Messages that the ledger has released.
    unsent: Mutex<Vec<Outgoing>>,
    /// Held while the released messages are sent, so that they keep their order.
    sending: Mutex<()>,
    /// The end of the outbox after the load.
    loaded_end: u64,
    is_resumed: AtomicBool,
    /// The ticket of the last change.
    appended: AtomicU64,
    /// The ticket of the last change that is certainly written.
    stored: AtomicU64,
    /// Why the tenure has ended.
    lost: OnceLock<String>,
}

impl Tenure {
    /// Loads the ledger of a partition that was just claimed. `ledger_rows` and `answers` are the first pages of the ledger's rows and of
    /// the stored answers.
    pub(crate) fn load(
        storage: &Arc<dyn Storage>,
        partition: u16,
        epoch: u64,
        ledger_rows: Page,
        answers: Page,
    ) -> Result<Arc<Self>, StorageError> {
        let now = now_ms();
        let mut ledger = LedgerCore::new(partition, epoch, now, addressee);
        ledger.retention_of = retention_of;
        if let Some((key, _)) = answers.rows.first() {
            ledger.answers.on_loaded(key, now);
        }
        #[cfg(feature = "calendar")]
        {
            ledger.reminders.calendar = Some(crate::entity::record::schedule::next_date);
        }
        each_row_from(ledger_rows, &**storage, partition, rows::ledger(), |(key, value)| {
            ledger.load(&key, &value, now).ok_or_else(|| damaged(partition, &key))
        })?;
        Ok(Arc::new(Self {
            partition,
            epoch,
            storage: Arc::downgrade(storage),
            write_bytes_max: storage.write_bytes_max(),
            loaded_end: ledger.outbox_end(),
            metrics: Mutex::new(Some(Share::new(ledger.backlog()))),
            ledger: Mutex::new(ledger),
            unsent: Mutex::default(),
            sending: Mutex::new(()),
            is_resumed: AtomicBool::new(false),
            appended: AtomicU64::new(0),
            stored: AtomicU64::new(0),
            lost: OnceLock::new(),
        }))
    }

    pub(crate) fn storage(&self) -> Result<Arc<dyn Storage>, StorageError> {
        self.storage.upgrade().ok_or_else(|| StorageError::new("of this runtime", "it was closed"))
    }

    /// See [`Storage::revocation`].
    pub(super) fn revocation(&self) -> Option<String> {
        let storage = self.storage.upgrade()?;
        let revocation = panics::catch(|| storage.revocation(self.partition, self.epoch)).ok()?;
        revocation.map(|reason| reason.to_string())
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.lost.get().is_some()
    }

    /// Ends the tenure. Returns `false` if it had already ended.
    pub(crate) fn end(&self, reason: &str) -> bool {
        *self.metrics.lock() = None;
        self.lost.set(reason.to_owned()).is_ok()
    }

    pub(crate) fn last_ticket(&self) -> u64 {
        self.appended.load(Ordering::Acquire)
    }

    pub(super) fn on_stored(&self, ticket: u64) {
        self.stored.store(ticket, Ordering::Release);
    }

    /// Whether the changes up to a decided ticket are certainly written.
    pub(super) fn check_stored(&self, ticket: u64) -> Result<(), &str> {
        if ticket <= self.stored.load(Ordering::Acquire) {
            return Ok(());
        }
        match self.lost.get() {
            Some(reason) => Err(reason),
            None => Err("the runtime was shut down"),
        }
    }

    /// Advances the drain of the outbox by one step. Returns whether messages are under way.
    pub(super) fn drain_outbox(&self, host: &Host) -> bool {
        let mut ledger = self.ledger.lock();
        let has_ended_backoffs = ledger.begin_drain(now_ms());
        let is_sending = ledger.is_sending();
        drop(ledger);
        if has_ended_backoffs {
            host.clock.wake_at(AT_ONCE);
        }
        is_sending
    }

    /// See [`LedgerCore::begin`].
    pub(crate) fn begin(&self, receipt: &Receipt) -> Seen {
        self.ledger.lock().begin(receipt, now_ms())
    }

    pub(crate) fn forget(&self, receipt: &Receipt, failure: Failure) {
        self.ledger.lock().forget(receipt, failure);
    }

    /// Changes the ledger, and queues the changes of its rows in the same order. Returns the ticket of the last change.
    fn change(self: &Arc<Self>, host: &Host, change: impl FnOnce(&mut LedgerCore, &mut Vec<Change>)) -> u64 {
        let mut ledger = self.ledger.lock();
        let mut changes = Vec::new();
        change(&mut ledger, &mut changes);
        self.append(host, &mut ledger, changes, None)
    }

    fn append(self: &Arc<Self>, host: &Host, ledger: &mut LedgerCore, changes: Vec<Change>, link: Option<Link>) -> u64 {
        if !changes.is_empty() {
            let ticket = host.journal.append(self.clone(), changes, ledger.outbox_end(), link);
            self.appended.store(ticket, Ordering::Release);
            ledger.reminders.on_queued(self.last_ticket());
        }
        if let Some(share) = self.metrics.lock().as_mut() {
            share.set(ledger.backlog());
        }
        self.last_ticket()
    }

    /// Reads rows of reminders. The caller must not hold the lock of the ledger.
    fn scan(&self, keys: Range<Vec<u8>>, limit: usize) -> Result<Page, StorageError> {
        let storage = self.storage()?;
        let page = panics::catch(|| storage.scan(self.partition, keys.start.as_slice()..keys.end.as_slice(), limit));
        let page = page.unwrap_or_else(|panic| Err(StorageError::new("of the program", panic.message)));
        if page.is_err() {
            gauges::count_storage_error();
        }
        page
    }

    /// The schedules of the reminders on which `steps` depend, with the `Read` that keeps these schedules valid. A failed read ends the
    /// tenure, as a failed write does.
    fn look_up(self: &Arc<Self>, host: &Host, steps: &[Step]) -> (Option<Read>, SortedMap<Bytes, Schedule>) {
        let names: Vec<_> = steps.iter().filter_map(Step::depends_on).collect();
        let mut schedules = SortedMap::new();
        if names.is_empty() {
            return (None, schedules);
        }
        let mut ledger = self.ledger.lock();
        let (to_read, in_memory): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| ledger.reminders.needs_read(name));
        for name in in_memory {
            if let Some(schedule) = ledger.reminders.schedule_of(name, None) {
                schedules.insert(name.clone(), schedule);
            }
        }
        let read = ledger.reminders.begin_read();
        drop(ledger);
        if let Err(error) = self.read_schedules(to_read, &mut schedules) {
            host.lose(self, &error.to_string());
        }
        (Some(read), schedules)
    }

    /// Adds the stored schedules of these reminders. The caller must not hold the lock of the ledger.
    fn read_schedules(
        &self,
        names: Vec<&Bytes>,
        schedules: &mut SortedMap<Bytes, Schedule>,
    ) -> Result<(), StorageError> {
        for name in names {
            let key = [REMINDER, name].concat();
            let page = self.scan(key.clone()..successor(&key), 1)?;
            for (_, value) in page.rows {
                let (schedule, _) = reminders::split_row(&value).ok_or_else(|| damaged(self.partition, &key))?;
                schedules.insert(name.clone(), schedule);
            }
        }
        Ok(())
    }

    /// If a sweep is due, loads a page of the reminders that will fire soon.
    fn sweep(&self, now: UnixMs) {
        let Some((read, keys)) = self.ledger.lock().reminders.begin_page(now) else { return };
        let page = self.scan(keys, SWEEP_PAGE_LEN);
        let mut ledger = self.ledger.lock();
        let loaded = page.and_then(|Page { rows, has_more }| {
            for (key, value) in &rows {
                ledger.reminders.load(key, value, now).ok_or_else(|| damaged(self.partition, key))?;
            }
            let next_key = if has_more { rows.last().map(|(key, _)| successor(key)) } else { None };
            ledger.reminders.end_page(next_key, now);
            Ok(())
        });
        ledger.reminders.end_read(read, now);
        drop(ledger);
        if let Err(error) = loaded {
            warn(|| format!("reminders cannot be read, and may fire late: {error}"));
        }
    }

    /// Queues the effects of a call. Returns their ticket. May block to read a reminder that is too far off to be in memory.
    ///
    /// # Errors
    /// If the effects exceed a limit, or follow a refused write. Nothing is queued then.
    pub(super) fn commit(self: &Arc<Self>, host: &Host, transaction: Transaction) -> Result<u64, TaskError> {
        let Transaction { mut changes, messages, receipt, entity, link } = transaction;
        let exceeds = |what: String, limit| {
            Err(TaskErrorKind::LimitExceeded { what: format!("{what}; the call has had no effect"), limit }.into())
        };
        let steps = messages.into_iter().map(|message| Step::of(self.partition, message));
        let steps: Vec<Step> = steps.collect::<Result<_, _>>()?;
        let change_bytes: usize = changes.iter().map(Change::size_bytes).sum();
        let step_bytes: usize = steps.iter().map(Step::size_bytes).sum();
        let bytes = change_bytes + step_bytes;
        if bytes > self.write_bytes_max {
            return exceeds(
                format!("state and messages of one call have {bytes} bytes, too many for this storage"),
                self.write_bytes_max,
            );
        }
        if !steps.is_empty() && self.ledger.lock().outbox_len() + steps.len() > OUTBOX_LEN_MAX {
            return exceeds("too many messages wait for their delivery".to_owned(), OUTBOX_LEN_MAX);
        }
        let (read, schedules) = self.look_up(host, &steps);
        // The chain is checked under the ledger's lock, so that no write joins a chain after its refusal.
        let mut ledger = self.ledger.lock();
        let due_before = ledger.reminders.first_due();
        let admitted = match &link {
            Some(link) => link.chain.admit_write(),
            None => Ok(()),
        };
        if admitted.is_ok() {
            for step in steps {
                step.apply(&mut ledger, &schedules, link.is_some(), &mut changes);
            }
        }
        if let Some(read) = read {
            ledger.reminders.end_read(read, now_ms());
        }
        if let Err(why) = admitted
            && let Some(entity) = &entity
        {
            return Err(why.into_error(entity, "a call"));
        }
        for change in &changes {
            if let Change::Put(key, _) = change {
                ledger.answers.on_written(key);
            }
        }
        if let Some((receipt, answer)) = receipt {
            ledger.record(&receipt, answer, entity.map(|entity| entity.id().0), &mut changes);
        }
        let ticket = self.append(host, &mut ledger, changes, link);
        let changed_due = ledger.reminders.first_due().filter(|due| Some(*due) != due_before);
        let next = earliest(ledger.answers.next_expiry(), changed_due);
        drop(ledger);
        if let Some(next) = next {
            host.clock.wake_at(next);
        }
        Ok(ticket)
    }

    /// See [`LedgerCore::resolve`]. Also returns the ticket of the change.
    pub(crate) fn resolve(self: &Arc<Self>, host: &Host, number: u64, retries: bool) -> (bool, u64) {
        let mut is_found = false;
        let ticket = self.change(host, |ledger, changes| is_found = ledger.resolve(number, retries, changes));
        host.clock.wake_at(AT_ONCE);
        (is_found, ticket)
    }

    /// Sends the messages before `outbox_end` that were not sent yet.
    pub(super) fn send_stored(self: &Arc<Self>, host: &Arc<Host>, outbox_end: u64) {
        if !self.is_lost() {
            let mut ledger = self.ledger.lock();
            let due_before = ledger.reminders.first_due();
            ledger.reminders.on_stored(self.stored.load(Ordering::Acquire), now_ms());
            let changed_due = ledger.reminders.first_due().filter(|due| Some(*due) != due_before);
            let next = earliest(ledger.reminders.next_sweep(), changed_due);
            self.queue(ledger, |ledger| ledger.release(outbox_end));
            if let Some(next) = next {
                host.clock.wake_at(next);
            }
            self.send_queued(host);
        }
    }

    /// Queues the messages that were loaded with the ledger, unless they were already sent.
    pub(super) fn resume(&self) {
        let was_resumed = self.is_resumed.swap(true, Ordering::Relaxed);
        if !was_resumed {
            self.queue(self.ledger.lock(), |ledger| ledger.release(self.loaded_end));
        }
    }

    /// Fires due reminders, and repeats failed messages. Returns when to call this again.
    /// May block to read reminders that are not in memory.
    pub(super) fn on_time(self: &Arc<Self>, host: &Arc<Host>, now: UnixMs) -> UnixMs {
        if !host.is_closed() {
            self.sweep(now);
        }
        let mut next = 0;
        let mut missed_ticks = Vec::new();
        self.change(host, |ledger, changes| {
            if ledger.next_due(now) <= now {
                let mut unsent = self.unsent.lock();
                let released = ledger.on_time(now, changes);
                unsent.extend(released);
            }
            next = ledger.next_due(now);
            missed_ticks = std::mem::take(&mut ledger.missed_ticks);
        });
        for message in missed_ticks {
            warn_of_missed_ticks(&message);
        }
        next
    }

    /// See [`LedgerCore::on_clock_back`].
    pub(super) fn on_clock_back(&self, step_ms: u64, now: UnixMs) {
        self.ledger.lock().on_clock_back(step_ms, now);
    }

    /// The days under which a stored answer can be filed.
    pub(super) fn answer_days(&self) -> Vec<u64> {
        self.ledger.lock().answers.to_read(now_ms())
    }

    /// The rows of the answer to a call, if it has not expired.
    pub(super) fn read_answer(&self, id: CallId) -> Result<Option<Vec<Row>>, StorageError> {
        let keys = id.answer_keys(self.answer_days());
        // An answer has one row for its value, and can have a second row whose key holds a hash of the call.
        let scans: Vec<_> = keys.map(|keys| Scan { partition: self.partition, keys, limit: 2 }).collect();
        if scans.is_empty() {
            return Ok(None);
        }
        let storage = self.storage()?;
        let pages = storage.scan_many(&scans)?;
        Ok(pages.into_iter().map(|page| page.rows).find(|rows| !rows.is_empty()))
    }

    /// See [`LedgerCore::retry_for_drain`].
    pub(super) fn retry_for_drain(&self, now: UnixMs) {
        self.queue(self.ledger.lock(), |ledger| ledger.retry_for_drain(now));
    }

    /// Queues the messages that the ledger releases. The ledger stays locked meanwhile, so that the messages keep their order.
    fn queue(&self, mut ledger: MutexGuard<'_, LedgerCore>, release: impl FnOnce(&mut LedgerCore) -> Vec<Outgoing>) {
        let mut unsent = self.unsent.lock();
        let released = release(&mut ledger);
        unsent.extend(released);
    }

    /// Sends the queued messages. Called on the threads of the journal and of the clock.
    pub(super) fn send_queued(self: &Arc<Self>, host: &Arc<Host>) {
        let _in_order = self.sending.lock();
        let messages = std::mem::take(&mut *self.unsent.lock());
        for Outgoing { receipt, message } in messages {
            let tenure = self.clone();
            let outcome_host = host.clone();
            let record = message.clone();
            let number = receipt.number;
            let is_suspect = receipt.epoch() + SUSPECT_EPOCHS <= self.epoch;
            let on_outcome = move |outcome| tenure.on_outcome(&outcome_host, number, &record, outcome);
            match released::message(&message) {
                Ok(message) => host.send(message, receipt, is_suspect, Box::new(on_outcome)),
                Err(error) => on_outcome(Outcome::Failed(error)),
            }
        }
    }

    fn on_outcome(self: &Arc<Self>, host: &Arc<Host>, number: u64, message: &[u8], outcome: Outcome) {
        if self.is_lost() {
            return;
        }
        let recipient = || match from_stored::<Message>(message) {
            Ok(message) => message.to.to_string(),
            Err(_) => "an entity".to_owned(),
        };
        if let Outcome::Done(answer) = outcome {
            // The journal sends the released messages after this change.
            self.change(host, |ledger, changes| {
                let mut unsent = self.unsent.lock();
                let released = ledger.on_delivered(number, changes);
                unsent.extend(released);
            });
            if let Err(error) = answer {
                warn(|| format!("a message to {} has returned an error: {error}", recipient()));
            }
            return;
        }

        if !self.ledger.lock().has_message(number) {
            return;
        }
        let failure = match &outcome {
            Outcome::Failed(error) if error.is_exception() => Failure::OfMessage,
            Outcome::Failed(error) => match error.kind() {
                TaskErrorKind::Codec { .. } if !host.is_upgrading.load(Ordering::Acquire) => Failure::OfMessage,
                TaskErrorKind::ActorUnavailable { .. } => Failure::Interrupted,
                TaskErrorKind::LimitExceeded { .. } => Failure::OfMessage,
                _ => Failure::Unavailable,
            },
            _ => Failure::Unavailable,
        };
        let now = now_ms();
        let mut is_repeated = false;
        let mut next = 0;
        self.change(host, |ledger, changes| {
            let (is_sent_again, released) = if let Outcome::Failed(error) = &outcome
                && matches!(failure, Failure::OfMessage)
            {
                ledger.on_own_failure(number, policy(message, error), &error.to_string(), now, changes)
            } else {
                ledger.on_failed(number, failure, now)
            };
            is_repeated = is_sent_again;
            next = if released.is_empty() { ledger.next_due(now) } else { now };
            self.unsent.lock().extend(released);
        });
        host.clock.wake_at(next);
        let is_ending = host.is_closed() || host.engine().is_none_or(|engine| engine.actors.port.is_ending());
        if is_ending {
            return;
        }
        let fate = if is_repeated { "it is sent again" } else { "it is set aside, see `actinic store messages`" };
        match outcome {
            // No warning here, since the failure of the earlier message is reported instead.
            Outcome::Failed(error) if KnownCause::EarlyMessage.explains(&error) => {}
            Outcome::Failed(error) => warn(|| format!("a message to {} has failed; {fate}: {error}", recipient())),
            _ if !is_repeated => warn(|| format!("a message to {} cannot be delivered; {fate}", recipient())),
            _ => {}
        }
    }
}

/// What a ledger does for a message.
enum Step {
    Post(u16, Bytes),
    Remind {
        name: Bytes,
        due: UnixMs,
        period_ms: u64,
        message: Bytes,
        keeps_ticks: bool,
        if_absent: bool,
    },
    Cancel(Bytes),
    /// Deletes lasting answers.
    Forget(Vec<u128>),
}

impl Step {
    fn of(own_partition: u16, message: Message) -> Result<Self, TaskError> {
        let partition = message.to.partition();
        let is_own = partition == own_partition;
        let name_of = |name: &str| Bytes::from([message.to.as_bytes(), name.as_bytes()].concat());
        Ok(match &message.action {
            Action::Post(inner) => Self::Post(partition, inner.clone()),
            Action::Remind { name, due, period_ms, message: reminder, keeps_ticks, if_absent } if is_own => {
                Self::Remind {
                    name: name_of(name),
                    due: *due,
                    period_ms: *period_ms,
                    message: reminder.clone(),
                    keeps_ticks: *keeps_ticks,
                    if_absent: *if_absent,
                }
            }
            Action::CancelReminder { name } if is_own => Self::Cancel(name_of(name)),
            Action::ForgetAnswers(answers) if is_own => Self::Forget(answers.clone()),
            _ => {
                let record = stored_record(&message)?;
                Self::Post(partition, record)
            }
        })
    }

    /// `schedules` come from [`Tenure::look_up`]. `may_be_refused` means that the write of the call can still be undone.
    fn apply(
        self,
        ledger: &mut LedgerCore,
        schedules: &SortedMap<Bytes, Schedule>,
        may_be_refused: bool,
        changes: &mut Vec<Change>,
    ) {
        match self {
            Self::Post(partition, message) => ledger.post(partition, message, now_ms(), changes),
            Self::Remind { name, due, period_ms, message, keeps_ticks, if_absent } => {
                let existing = ledger.reminders.schedule_of(&name, schedules.get(&name).copied());
                if if_absent && existing.is_some() {
                    return;
                }
                let may_keep_ticks = keeps_ticks && period_ms > 0;
                let due = match existing {
                    Some((existing_due, existing_period_ms)) if may_keep_ticks && existing_period_ms == period_ms => {
                        existing_due
                    }
                    _ => due,
                };
                if !keeps_ticks && !if_absent {
                    ledger.withdraw_ticks(&name, now_ms(), changes);
                }
                ledger.remind(name.clone(), due, period_ms, message, changes);
                if may_be_refused {
                    ledger.reminders.defer(&name);
                }
            }
            Self::Forget(answers) => changes.extend(answers.into_iter().map(CallId::forget)),
            Self::Cancel(name) => {
                ledger.withdraw_ticks(&name, now_ms(), changes);
                ledger.cancel_reminder(name, changes);
            }
        }
    }

    /// The name of the reminder whose current schedule decides the effect of this step.
    fn depends_on(&self) -> Option<&Bytes> {
        let Self::Remind { name, if_absent, keeps_ticks, period_ms, .. } = self else { return None };
        let may_keep_ticks = *keeps_ticks && *period_ms > 0;
        if *if_absent || may_keep_ticks {
            Some(name)
        } else {
            None
        }
    }

    fn size_bytes(&self) -> usize {
        /// The size of a row's key and numeric fields.
        const ROW_BYTES: usize = 24;
        let content_bytes = match self {
            Self::Post(_, message) => message.len(),
            Self::Remind { name, message, .. } => name.len() + message.len(),
            // A deletion is a range of keys, and both of its ends contain the name.
            Self::Cancel(name) => 2 * name.len(),
            Self::Forget(answers) => size_of_val(&answers[..]),
        };
        ROW_BYTES + content_bytes
    }
}
