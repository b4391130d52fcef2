//! Records calls and responses in real-time order.

/// One operation of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<I, O> {
    /// The client's ID.
    pub client: u64,
    /// The operation's input.
    pub input: I,
    /// The logical time of the call.
    pub called: u64,
    /// The response and its time. Without a response, the operation may have taken effect at any time after the call, or not at all.
    pub answer: Answer<O>,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<O> {
    /// No response was received.
    Unknown,
    /// The operation returned.
    Is {
        /// The logical time of the response.
        at: u64,
        /// The operation's output.
        output: O,
    },
}

impl<I, O> Operation<I, O> {
    /// The output, if the operation returned.
    pub fn output(&self) -> Option<&O> {
        match &self.answer {
            Answer::Unknown => None,
            Answer::Is { output, .. } => Some(output),
        }
    }
}

/// A handle to a call in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "say how it ended; what is only dropped counts as unknown"]
pub struct Call(usize);

/// A history of client operations. Events are ordered as they are recorded, so record a call before sending it, and a response after
/// receiving it.
#[derive(Clone, Debug)]
pub struct History<I, O> {
    now: u64,
    operations: Vec<Option<Operation<I, O>>>,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self { now: 0, operations: Vec::new() }
    }
}

impl<I, O> History<I, O> {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self::default()
    }

    fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    /// Records a call that a client is about to send.
    pub fn call(&mut self, client: u64, input: I) -> Call {
        let called = self.tick();
        self.operations.push(Some(Operation { client, input, called, answer: Answer::Unknown }));
        Call(self.operations.len() - 1)
    }

    /// Records a call's response.
    pub fn answer(&mut self, call: Call, output: O) {
        let at = self.tick();
        if let Some(Some(operation)) = self.operations.get_mut(call.0) {
            operation.answer = Answer::Is { at, output };
        }
    }

    /// Removes a call that definitely did not take effect and never will.
    pub fn refuse(&mut self, call: Call) {
        if let Some(operation) = self.operations.get_mut(call.0) {
            *operation = None;
        }
    }

    /// The operations, in call order.
    pub fn operations(&self) -> Vec<&Operation<I, O>> {
        self.operations.iter().flatten().collect()
    }

    /// The number of operations that returned.
    pub fn answered(&self) -> usize {
        self.operations.iter().flatten().filter(|o| o.output().is_some()).count()
    }
}
