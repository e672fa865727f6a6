package policy

import (
	"encoding/binary"
	"fmt"
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// PutLetter stores a customer email with its status: queued, sent or failed.
type PutLetter struct {
	Letter links.Letter `level:"3"`
}

func (c *PutLetter) applyTo(s *State, _ Entry) error {
	if c.Letter.Customer == "" {
		return fmt.Errorf("cannot store an email without a customer: %w", ErrBadChange)
	}
	l := c.Letter
	s.putLetter(&l)
	return nil
}

func (c *PutLetter) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutLetter) auditObject() string { return "Letter/" + c.Letter.Customer }

// Letters yields the emails to a customer about its use of link addresses, oldest first.
func (s *State) Letters(id inventory.CustomerID) iter.Seq[*links.Letter] {
	return s.lettersWhere(id, func(l *links.Letter) bool { return l.Kind != record.LetterAttack })
}

func (s *State) lettersWhere(id inventory.CustomerID, keep func(*links.Letter) bool) iter.Seq[*links.Letter] {
	return func(yield func(*links.Letter) bool) {
		for l := range s.letters.ValuesUnder(table.AppendText(nil, string(id))) {
			if keep(l) && !yield(l) {
				return
			}
		}
	}
}

// QueuedLetters yields the customer emails that are waiting to be sent.
func (s *State) QueuedLetters() iter.Seq[*links.Letter] { return s.queuedLetters.Values() }

// LetterQueued reports whether the customer email l is still waiting to be sent.
func (s *State) LetterQueued(l *links.Letter) bool {
	old, ok := s.letters.Get(letterKey(l))
	return ok && !old.Queued.IsZero()
}

func letterKey(l *links.Letter) []byte {
	k := binary.BigEndian.AppendUint32(table.AppendText(nil, l.Customer), uint32(l.Day))
	k = table.AppendText(k, l.Kind)
	if l.Kind == record.LetterAttack {
		k = table.AppendText(k, l.Attack.Link.String())
	}
	return append(k, l.Address...)
}

// putLetter stores a customer email. If the customer's limit is exceeded, it evicts the oldest
// email. Emails of kind LetterAttack are counted and evicted separately from the other kinds.
func (s *State) putLetter(l *links.Letter) {
	k := letterKey(l)
	s.letters.Set(k, l)
	if l.Queued.IsZero() {
		s.queuedLetters.Remove(k)
	} else {
		s.queuedLetters.Set(k, l)
	}
	attack, headroom := l.Kind == record.LetterAttack, record.MaxLetters
	if attack { // Attack records have their own limit so that they do not evict other emails.
		headroom = record.MaxAttackLetters
	}
	var oldest []byte
	for old := range s.lettersWhere(inventory.CustomerID(l.Customer), func(o *links.Letter) bool { return (o.Kind == record.LetterAttack) == attack }) {
		headroom--
		if oldest == nil {
			oldest = letterKey(old)
		}
	}
	if headroom < 0 {
		s.letters.Remove(oldest)
		s.queuedLetters.Remove(oldest)
	}
}

// LinkAttacks yields the records of attacks on the links of a customer, the oldest day first.
func (s *State) LinkAttacks(id inventory.CustomerID) iter.Seq[*links.Letter] {
	return s.lettersWhere(id, func(l *links.Letter) bool { return l.Kind == record.LetterAttack && l.Address == "" })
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
	rec := links.Letter{Customer: string(link.Customer.ID), Kind: record.LetterAttack, Day: day, Attack: a}
	if old, ok := s.letters.Get(letterKey(&rec)); ok {
		if float64(a.BitsPerSecond) <= record.AttackGrowth*float64(old.Attack.BitsPerSecond) {
			return nil
		}
		rec.Attack.Began = old.Attack.Began
		return []Change{&PutLetter{rec}}
	}
	today := 0
	for l := range s.lettersWhere(link.Customer.ID, func(l *links.Letter) bool { return l.Kind == record.LetterAttack }) {
		if l.Day == day {
			today++
		}
	}
	to := link.Customer.MailTo()
	if today+1+len(to) > record.MaxAttackLetters/2 {
		// Further entries would evict attack records of the same day, and those attacks would then
		// be mailed again.
		return nil
	}
	out := []Change{&PutLetter{rec}}
	for _, address := range to {
		l := rec
		l.Address, l.Queued = address, s.at
		out = append(out, &PutLetter{l})
	}
	return out
}
