package policy

import (
	"encoding/binary"
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/table"
)

// The kinds of email to a customer about its use of link addresses.
const (
	// LetterFirst informs the customer that it sends traffic from a link address.
	LetterFirst = "first"
	// LetterReminder reminds the customer that it still sends traffic from a link address.
	LetterReminder = "reminder"
	// LetterClean confirms that a previously notified customer has stopped sending from link
	// addresses.
	LetterClean = "clean"
)

const (
	// LetterPause is the minimum number of days between two emails to a customer about its link
	// usage. An operator can override it.
	LetterPause = 14
	// maxLetters limits the number of stored emails per customer, excluding those of kind
	// LetterAttack.
	maxLetters = 50
)

// PutLetter stores a customer email with its status: queued, sent or failed.
type PutLetter struct {
	Letter links.Letter `level:"3"`
}

func (*PutLetter) isChange()             {}
func (*PutLetter) isRecord()             {}
func (c *PutLetter) auditObject() string { return "Letter/" + c.Letter.Customer }

// Letters yields the emails to a customer about its use of link addresses, oldest first.
func (s *State) Letters(id inventory.CustomerID) iter.Seq[*links.Letter] {
	return s.lettersWhere(id, func(l *links.Letter) bool { return l.Kind != LetterAttack })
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
	if l.Kind == LetterAttack {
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
	attack, headroom := l.Kind == LetterAttack, maxLetters
	if attack { // Attack records have their own limit so that they do not evict other emails.
		headroom = maxAttackLetters
	}
	var oldest []byte
	for old := range s.lettersWhere(inventory.CustomerID(l.Customer), func(o *links.Letter) bool { return (o.Kind == LetterAttack) == attack }) {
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
