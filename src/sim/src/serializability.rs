//! Checks that a history of transactions on append-only lists is strictly serializable, with the method of Elle
//! (Kingsbury and Alvaro, 2020).
//!
//! Every appended element is unique, so the lists that clients read reveal the order of the writes to each key. That
//! order and real time say which transactions must precede which. The history is strictly serializable if these
//! dependencies have no cycle. A transaction in doubt has no end in real time, and counts only if one of its elements
//! was seen.

use std::collections::{BTreeMap, BTreeSet};

/// A unique number that is appended to one list.
pub type Element = u32;

/// One access to a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Appends an element. An acknowledged append reports the element's index in the list.
    Append(Element, Option<usize>),
    /// Reads the whole list.
    Read(Vec<Element>),
}

/// The accesses of a transaction, each with its key.
pub type Accesses = Vec<(String, Access)>;

/// Identifies a transaction of a [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId(usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    InDoubt,
    Refused,
    Committed,
}

#[derive(Debug)]
struct Transaction {
    accesses: Accesses,
    status: Status,
    invoke_us: u64,
    /// The number of transactions that had been acknowledged when this one began.
    acknowledged_before: usize,
    /// The transaction that precedes this one in a pipeline.
    follows: Option<TransactionId>,
}

/// The reason why one transaction precedes another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dependency {
    WriteWrite,
    WriteRead,
    ReadWrite,
    RealTime,
    Pipeline,
}

/// The successors of each node. The transactions come first, followed by one node for each acknowledgement.
type Graph = Vec<Vec<(usize, Dependency)>>;

/// What is known about one list.
#[derive(Default)]
struct List {
    /// The element at each known index, with the transaction that appended it.
    order: BTreeMap<usize, (Element, usize)>,
    /// The transactions that read the list, with the lengths that they saw.
    reads: Vec<(usize, usize)>,
}

/// Transactions in the order in which they began. Call the methods in the order of real time.
#[derive(Debug, Default)]
pub struct History {
    transactions: Vec<Transaction>,
    acknowledged: Vec<TransactionId>,
}

impl History {
    /// Records the start of a transaction, which is in doubt until its outcome is recorded. If the transaction that it
    /// `follows` is acknowledged, that one must take effect first.
    pub fn invoke(
        &mut self,
        appends: Accesses,
        follows: Option<TransactionId>,
        now_us: u64,
    ) -> TransactionId {
        self.transactions.push(Transaction {
            accesses: appends,
            status: Status::InDoubt,
            invoke_us: now_us,
            acknowledged_before: self.acknowledged.len(),
            follows,
        });
        TransactionId(self.transactions.len() - 1)
    }

    /// Records that a transaction has committed, with all its accesses.
    pub fn committed(&mut self, id: TransactionId, accesses: Accesses) {
        (self.transactions[id.0].accesses, self.transactions[id.0].status) = (accesses, Status::Committed);
        self.acknowledged.push(id);
    }

    /// Records that a transaction is known to have had no effect.
    pub fn refused(&mut self, id: TransactionId) {
        self.transactions[id.0].status = Status::Refused;
    }

    /// Whether a transaction was acknowledged.
    pub fn is_committed(&self, id: TransactionId) -> bool {
        self.transactions[id.0].status == Status::Committed
    }

    /// Checks the history.
    ///
    /// # Errors
    /// Describes an element that was lost, doubled or never written, or a cycle of dependencies.
    pub fn check(&self) -> Result<(), String> {
        let Some(cycle) = find_cycle(&self.dependencies(&self.lists()?)) else { return Ok(()) };
        let steps = cycle.into_iter().filter_map(|(node, dependency)| {
            let Transaction { accesses, status, invoke_us, .. } = self.transactions.get(node)?;
            Some(format!("\n  {status:?} from {invoke_us} us: {accesses:?}, then by {dependency:?}"))
        });
        Err(format!("a cycle of dependencies:{}", steps.collect::<String>()))
    }

    fn accesses(&self) -> impl Iterator<Item = (usize, &str, &Access)> {
        self.transactions.iter().enumerate().flat_map(|(index, transaction)| {
            transaction.accesses.iter().map(move |(key, access)| (index, key.as_str(), access))
        })
    }

    /// Infers the order of the elements of each list.
    fn lists(&self) -> Result<BTreeMap<&str, List>, String> {
        let mut writers: BTreeMap<Element, (usize, &str)> = BTreeMap::new();
        for (index, key, access) in self.accesses() {
            if let (&Access::Append(element, _), false) =
                (access, self.transactions[index].status == Status::Refused)
            {
                writers.insert(element, (index, key));
            }
        }
        let (mut lists, mut placed): (BTreeMap<&str, List>, BTreeSet<Element>) = Default::default();
        for (index, key, access) in self.accesses() {
            let list: &mut List = lists.entry(key).or_default();
            let (first, elements): (usize, &[Element]) = match access {
                Access::Append(_, None) => continue,
                Access::Append(element, Some(at)) => (*at, std::slice::from_ref(element)),
                Access::Read(elements) => {
                    list.reads.push((index, elements.len()));
                    (0, elements)
                }
            };
            for (at, &element) in (first..).zip(elements) {
                match list.order.get(&at) {
                    Some(&(known, _)) if known == element => continue,
                    Some((known, _)) => {
                        return Err(format!("{key} had both {known} and {element} at index {at}"));
                    }
                    None => {}
                }
                let Some(&(writer, _)) = writers.get(&element).filter(|(_, to)| *to == key) else {
                    return Err(format!("{key} has {element}, whose append was refused or never sent"));
                };
                if !placed.insert(element) {
                    return Err(format!("{key} has {element} at two indexes"));
                }
                list.order.insert(at, (element, writer));
            }
        }
        Ok(lists)
    }

    fn dependencies(&self, lists: &BTreeMap<&str, List>) -> Graph {
        let count: usize = self.transactions.len();
        let mut graph: Graph = vec![Vec::new(); count + self.acknowledged.len()];
        let mut add = |from: usize, to: usize, dependency: Dependency| {
            if from != to {
                graph[from].push((to, dependency));
            }
        };
        for list in lists.values() {
            for (earlier, later) in list.order.values().zip(list.order.values().skip(1)) {
                add(earlier.1, later.1, Dependency::WriteWrite);
            }
            for &(reader, len) in &list.reads {
                if let Some((_, &(_, writer))) = list.order.range(..len).next_back() {
                    add(writer, reader, Dependency::WriteRead);
                }
                if let Some((_, &(_, writer))) = list.order.range(len..).next() {
                    add(reader, writer, Dependency::ReadWrite);
                }
            }
        }
        // An append that nobody has seen follows all reads of its list. This reveals a transaction in doubt that took
        // effect on only some of its keys.
        for (writer, key, access) in self.accesses() {
            if let &Access::Append(element, None) = access
                && self.transactions[writer].status == Status::InDoubt
                && lists[key].order.values().all(|&(other, _)| other != element)
            {
                lists[key].reads.iter().for_each(|&(reader, _)| add(reader, writer, Dependency::ReadWrite));
            }
        }
        for (moment, id) in self.acknowledged.iter().enumerate() {
            add(id.0, count + moment, Dependency::RealTime);
            add(count + moment.saturating_sub(1), count + moment, Dependency::RealTime);
        }
        for (index, transaction) in self.transactions.iter().enumerate() {
            if let Some(moment) = transaction.acknowledged_before.checked_sub(1) {
                add(count + moment, index, Dependency::RealTime);
            }
            if let Some(id) = transaction.follows.filter(|&id| self.is_committed(id)) {
                add(id.0, index, Dependency::Pipeline);
            }
        }
        graph
    }
}

/// Searches depth first for a cycle. Returns its nodes, each with the edge that leaves it.
fn find_cycle(graph: &Graph) -> Option<Vec<(usize, Dependency)>> {
    // The number of each node's edges that the search has followed.
    let (mut followed, mut is_on_path): (Vec<usize>, Vec<bool>) =
        (vec![0; graph.len()], vec![false; graph.len()]);
    for root in 0..graph.len() {
        let mut path: Vec<usize> = vec![root];
        while let Some(&node) = path.last() {
            let Some(&(next, _)) = graph[node].get(followed[node]) else {
                is_on_path[node] = false;
                path.pop();
                continue;
            };
            (is_on_path[node], followed[node]) = (true, followed[node] + 1);
            if is_on_path[next] {
                let cycle = path.into_iter().skip_while(|&node| node != next);
                return Some(cycle.map(|node| (node, graph[node][followed[node] - 1].1)).collect());
            }
            path.push(next);
        }
    }
    None
}
