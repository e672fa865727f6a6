package policy

import (
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
)

// LetterAttack is the kind of customer email (links.Letter) that reports an attack on a link. A
// Letter of this kind without a recipient address is not sent. It serves as the record of the
// attacks on one link on one day, because attacks on links have no mitigation in which to store
// them.
const LetterAttack = "attack"

const (
	// maxAttackLetters limits the number of records and emails of kind LetterAttack per customer.
	maxAttackLetters = 200
	// attackGrowth is the factor by which an attack's rate must exceed the recorded rate for the
	// record to be updated.
	attackGrowth = 1.1
)

// LinkAttacks yields the records of attacks on the links of a customer, the oldest day first.
func (s *State) LinkAttacks(id inventory.CustomerID) iter.Seq[*links.Letter] {
	return s.lettersWhere(id, func(l *links.Letter) bool { return l.Kind == LetterAttack && l.Address == "" })
}

// LinkAttackChanges returns the changes that record an attack on a link on the given day. The first
// attack of the day creates a record and an email to each contact. A later attack updates the
// recorded peak if it is sufficiently larger. The result is nil if there is nothing to record.
func (s *State) LinkAttackChanges(a links.Attack, day links.Day) []Change {
	link, ok := s.Link(a.Link)
	if !ok || link.Customer.ID == "" {
		// A link without a customer has left the inventory.
		return nil
	}
	record := links.Letter{Customer: string(link.Customer.ID), Kind: LetterAttack, Day: day, Attack: a}
	if old, ok := s.letters.Get(letterKey(&record)); ok {
		if float64(a.BitsPerSecond) <= attackGrowth*float64(old.Attack.BitsPerSecond) {
			return nil
		}
		record.Attack.Began = old.Attack.Began
		return []Change{&PutLetter{record}}
	}
	today := 0
	for l := range s.lettersWhere(link.Customer.ID, func(l *links.Letter) bool { return l.Kind == LetterAttack }) {
		if l.Day == day {
			today++
		}
	}
	to := link.Customer.MailTo()
	if today+1+len(to) > maxAttackLetters/2 {
		// Further entries would evict attack records of the same day, and those attacks would then
		// be mailed again.
		return nil
	}
	out := []Change{&PutLetter{record}}
	for _, address := range to {
		l := record
		l.Address, l.Queued = address, s.at
		out = append(out, &PutLetter{l})
	}
	return out
}
