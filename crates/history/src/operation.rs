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
    pub completion: Completion<O>,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion<O> {
    /// No response was received.
    Unknown,
    /// The operation returned.
    Returned {
        /// The logical time of the response.
        at: u64,
        /// The operation's output.
        output: O,
    },
}

impl<I, O> Operation<I, O> {
    /// The output, if the operation returned.
    pub fn output(&self) -> Option<&O> {
        match &self.completion {
            Completion::Unknown => None,
            Completion::Returned { output, .. } => Some(output),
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
        self.operations.push(Some(Operation { client, input, called, completion: Completion::Unknown }));
        Call(self.operations.len() - 1)
    }

    /// Records a call's response.
    pub fn complete(&mut self, call: Call, output: O) {
        let at = self.tick();
        if let Some(Some(operation)) = self.operations.get_mut(call.0) {
            operation.completion = Completion::Returned { at, output };
        }
    }

    /// Removes a call that definitely did not take effect and never will.
    pub fn discard(&mut self, call: Call) {
        if let Some(operation) = self.operations.get_mut(call.0) {
            *operation = None;
        }
    }

    /// The operations, in call order.
    pub fn operations(&self) -> Vec<&Operation<I, O>> {
        self.operations.iter().flatten().collect()
    }

    /// The number of operations that returned.
    pub fn completed(&self) -> usize {
        self.operations.iter().flatten().filter(|o| o.output().is_some()).count()
    }
}
