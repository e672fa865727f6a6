package policy

import (
	"encoding/binary"
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/table"
)

// The kinds of letter to a customer about its links.
const (
	LetterFirst    = "first"    // it sends from the address of a link
	LetterReminder = "reminder" // it still does
	LetterClean    = "clean"    // it was written to, and does not any more
)

const (
	// LetterPause is for how many days a customer that had a letter gets no other one, unless somebody wants that.
	LetterPause = 14
	// maxLetters bounds the letters to a customer that are remembered.
	maxLetters = 50
)

// PutLetter records a letter: that it waits, that it was sent, or that it could not be.
type PutLetter struct {
	Letter links.Letter `level:"3"`
}

func (*PutLetter) isChange()             {}
func (*PutLetter) isRecord()             {}
func (c *PutLetter) auditObject() string { return "Letter/" + c.Letter.Customer }

// Letters yields the letters to a customer about its use of its links, the oldest first.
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

// QueuedLetters yields the letters that wait to be sent.
func (s *State) QueuedLetters() iter.Seq[*links.Letter] { return s.queuedLetters.Values() }

// LetterQueued reports whether a letter still waits to be sent.
func (s *State) LetterQueued(l *links.Letter) bool {
	old, ok := s.letters.Get(letterKey(l))
	return ok && !old.Queued.IsZero()
}

func letterKey(l *links.Letter) []byte {
	k := binary.BigEndian.AppendUint32(table.AppendText(nil, l.Customer), uint32(l.Day))
	if k = table.AppendText(k, l.Kind); l.Kind == LetterAttack {
		k = table.AppendText(k, l.Attack.Link.String())
	}
	return append(k, l.Address...)
}

func (s *State) putLetter(l *links.Letter) {
	k := letterKey(l)
	s.letters.Set(k, l)
	if l.Queued.IsZero() {
		s.queuedLetters.Remove(k)
	} else {
		s.queuedLetters.Set(k, l)
	}
	attack, room := l.Kind == LetterAttack, maxLetters
	if attack { // attacks must not displace the other letters
		room = maxAttackLetters
	}
	var oldest []byte
	for old := range s.lettersWhere(inventory.CustomerID(l.Customer), func(o *links.Letter) bool { return (o.Kind == LetterAttack) == attack }) {
		if room--; oldest == nil {
			oldest = letterKey(old)
		}
	}
	if room < 0 {
		s.letters.Remove(oldest)
		s.queuedLetters.Remove(oldest)
	}
}
