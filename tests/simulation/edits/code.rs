//! The code of a generated workflow as a tree, and the edits that a developer makes to it.

use actinic::simulation::Simulation;

#[derive(Clone, Debug)]
pub(super) struct Step {
    /// It stays through all edits, so it tells which effect a step means.
    pub(super) id: u32,
    pub(super) name: String,
    /// One of two closures of the interpreter.
    pub(super) is_other_site: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    Effect(Step),
    /// An effect after which the function returns.
    Refusal(Step),
    Child(u32),
    Sleep(String, u64),
    Signal(String),
    /// Reads the clock and makes an id, for an effect.
    Stamp(Step),
    Loop(Vec<Node>),
    /// Two branches with the same code, with or without keys.
    Twins(Vec<Node>, bool),
    Join(Vec<Node>, Vec<Node>),
    Race(Vec<Node>, Vec<Node>),
    /// A race of two steps with one name.
    Namesakes(Vec<Node>, Vec<Node>),
    /// After a failure of the first step, the second one undoes it.
    Saga(Step, Step),
}

/// What an edit can do to the values of the stamps.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    Addition,
    Other,
}

pub(super) struct Author<'a> {
    sim: &'a Simulation,
    ids: u32,
}

impl<'a> Author<'a> {
    pub(super) fn new(sim: &'a Simulation) -> Self {
        Self { sim, ids: 0 }
    }

    fn below(&self, count: usize) -> usize {
        self.sim.random(0..count as u64) as usize
    }

    fn id(&mut self) -> u32 {
        self.ids += 1;
        self.ids
    }

    fn step(&mut self) -> Step {
        let id = self.id();
        Step { id, name: format!("e{id}"), is_other_site: false }
    }

    fn sleep(&mut self) -> Node {
        Node::Sleep(format!("w{}", self.id()), [1, 60, 86_400][self.below(3)])
    }

    pub(super) fn block(&mut self, depth: u32) -> Vec<Node> {
        let len = if depth == 0 { 3 + self.below(3) } else { 1 + self.below(3) };
        (0..len).map(|_| self.node(depth)).collect()
    }

    pub(super) fn twins_before_a_wait(&mut self) -> Vec<Node> {
        let body = (0..=self.below(3)).map(|_| Node::Effect(self.step())).collect();
        vec![Node::Twins(body, false), Node::Sleep(format!("w{}", self.id()), 10 * 86_400)]
    }

    /// Edits a build that began as [`Author::twins_before_a_wait`].
    pub(super) fn add_to_twins(&mut self, build: &mut [Node]) -> Edit {
        let Node::Twins(body, _) = &mut build[0] else { unreachable!("the build begins with twins") };
        body.insert(self.below(body.len()), Node::Effect(self.step()));
        Edit::Addition
    }

    fn node(&mut self, depth: u32) -> Node {
        match self.below(if depth < 2 { 18 } else { 12 }) {
            0..5 => Node::Effect(self.step()),
            5..8 => self.sleep(),
            8 => Node::Signal(format!("s{}", self.id())),
            9 => Node::Stamp(self.step()),
            10 => Node::Child(self.id()),
            11 => Node::Saga(self.step(), self.step()),
            12 => Node::Loop(self.block(depth + 1)),
            13 | 14 => Node::Twins(self.block(depth + 1), self.below(2) == 0),
            15 => Node::Join(self.block(depth + 1), self.block(depth + 1)),
            16 => Node::Race(self.block(depth + 1), self.block(depth + 1)),
            _ => {
                let one = self.step();
                let namesake = Step { id: self.id(), is_other_site: true, ..one.clone() };
                Node::Namesakes(vec![Node::Effect(one)], vec![Node::Effect(namesake)])
            }
        }
    }

    pub(super) fn edit(&mut self, block: &mut Vec<Node>, is_top: bool) -> Edit {
        let at = self.below(block.len());
        let goes_deeper = self.below(3) > 0;
        match &mut block[at] {
            Node::Loop(inner) | Node::Twins(inner, _) if goes_deeper => return self.edit(inner, false),
            Node::Join(one, other) | Node::Race(one, other) if goes_deeper => {
                let inner = if self.below(2) == 0 { one } else { other };
                return self.edit(inner, false);
            }
            _ => {}
        }
        let place = self.below(block.len() + 1);
        let added = match (self.below(10), &mut block[at]) {
            (0, Node::Effect(Step { name, .. }) | Node::Signal(name)) => {
                name.push('r');
                return Edit::Other;
            }
            (2, _) if is_top => Node::Refusal(self.step()),
            (3, _) => self.sleep(),
            (4 | 5, _) => return Self::remove_or_swap(block, at, place.is_multiple_of(2)),
            _ => Node::Effect(self.step()),
        };
        block.insert(place, added);
        Edit::Addition
    }

    fn remove_or_swap(block: &mut Vec<Node>, at: usize, removes: bool) -> Edit {
        let is_stamp = |node: &Node| matches!(node, Node::Stamp(_));
        if removes && block.len() > 1 && !is_stamp(&block[at]) {
            block.remove(at);
        } else if at > 0 {
            block.swap(at - 1, at);
        }
        Edit::Other
    }
}
