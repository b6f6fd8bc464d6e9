//! The model of a transactional producer. Each of its transactions writes its number to several partitions.

use std::collections::BTreeSet;

/// Numbers the transactions in their order.
pub type TransactionNumber = u64;

/// Which transactions must be committed, and which may be.
#[derive(Debug, Default, Clone)]
pub struct ExpectedTransactions {
    last: TransactionNumber,
    /// Those whose commit was acknowledged or seen.
    pub committed: BTreeSet<TransactionNumber>,
    /// Those whose commit was requested.
    pub requested: BTreeSet<TransactionNumber>,
    /// Whether records were lost in a way that may leave half transactions, so that the producer has stopped for good.
    pub is_abandoned: bool,
}

impl ExpectedTransactions {
    pub fn begin(&mut self) -> TransactionNumber {
        self.last += 1;
        self.last
    }

    /// Checks the committed transactions of each partition while none is open.
    ///
    /// # Errors
    /// If one is partial, lost, or should not be committed.
    pub fn check(&mut self, found: &[BTreeSet<TransactionNumber>]) -> Result<(), String> {
        let anywhere: BTreeSet<_> = found.iter().flatten().copied().collect();
        if let Some(number) = found.iter().flat_map(|one| anywhere.difference(one)).next() {
            return Err(format!("transaction {number} is committed in only some partitions"));
        }
        if let Some(number) = self.committed.difference(&anywhere).next() {
            return Err(format!("transaction {number} is LOST"));
        }
        if let Some(number) = anywhere.difference(&self.requested).next() {
            return Err(format!("transaction {number} is committed although it was aborted"));
        }
        (self.committed, self.requested) = (anywhere.clone(), anywhere);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_lost_and_aborted_transactions_are_detected() {
        let (committed, requested) = ([1].into(), [1, 3].into());
        let expected = ExpectedTransactions { committed, requested, ..Default::default() };
        let check = |first: &[u64], second: &[u64]| {
            expected.clone().check(&[first, second].map(|it| it.iter().copied().collect()))
        };
        check(&[1], &[1]).unwrap();
        check(&[1, 3], &[1, 3]).unwrap();
        assert!(check(&[1], &[1, 3]).unwrap_err().contains("only some"));
        assert!(check(&[3], &[3]).unwrap_err().contains("LOST"));
        assert!(check(&[1, 2], &[1, 2]).unwrap_err().contains("aborted"));
    }
}
