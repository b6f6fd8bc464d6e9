//! Transactions that have ended, but whose marker is not below the high watermark. They hold back the last stable offset.

use std::collections::VecDeque;

use millrace_formats::types::Offset;

/// With more transactions, the oldest ones are merged. The last stable offset then advances later than it could.
const TRANSACTIONS_MAX: usize = 16_384;

/// First offset and marker of each transaction, both ascending.
#[derive(Debug, Clone, Default)]
pub(super) struct UnreplicatedTransactions(VecDeque<(Offset, Offset)>);

impl UnreplicatedTransactions {
    /// Adds the transaction that the last batch of the log has ended.
    pub fn push(&mut self, first_offset: Offset, marker: Offset) {
        // A transaction that lies within this one holds nothing back by itself.
        while self.0.back().is_some_and(|(first, _)| *first >= first_offset) {
            self.0.pop_back();
        }
        if self.0.len() == TRANSACTIONS_MAX
            && let Some((oldest, _)) = self.0.pop_front()
            && let Some((first, _)) = self.0.front_mut()
        {
            *first = oldest;
        }
        self.0.push_back((first_offset, marker));
    }

    /// Removes the transactions whose marker is below the high watermark.
    pub fn advance(&mut self, high_watermark: Offset) {
        while self.0.front().is_some_and(|(_, marker)| *marker < high_watermark) {
            self.0.pop_front();
            if self.0.is_empty() {
                self.0.shrink_to(16);
            }
        }
    }

    /// The smallest first offset.
    pub fn first_offset(&self) -> Option<Offset> {
        self.0.front().map(|(first, _)| *first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_transactions_hold_back_until_the_last_of_their_markers() {
        let mut transactions = UnreplicatedTransactions::default();
        for number in 0..TRANSACTIONS_MAX as Offset + 2 {
            transactions.push(2 * number, 2 * number + 1);
        }
        assert_eq!(transactions.0.len(), TRANSACTIONS_MAX);
        transactions.advance(5);
        assert_eq!(transactions.first_offset(), Some(0));
        transactions.advance(6);
        assert_eq!(transactions.first_offset(), Some(6));
    }
}
