package policy

import (
	"fmt"
	"iter"
)

// MailedAlert is an alert that was mailed to a staff address, and whose end has not been mailed
// yet. A new leader continues from these records, so it neither repeats the alert nor forgets to
// report its end.
type MailedAlert struct {
	To          string `level:"6"` // mail address
	Fingerprint string `level:"6"` // fingerprint of the alert's labels
	Thread      string `level:"6"` // shared by alerts in the same email thread
	Subject     string `level:"6"` // subject line of the thread
	// References is the mail header that places a message in the thread.
	References string `level:"6"`
	Incident   string `level:"6"` // set if the alert announced this incident
	Summary    string `level:"6"` // empty removes the record
}

// PutMailedAlert adds, replaces or removes a MailedAlert.
type PutMailedAlert struct {
	Alert MailedAlert `level:"6"`
}

func (*PutMailedAlert) isChange() {}
func (*PutMailedAlert) isRecord() {}

// MailedAlerts yields the alerts that were mailed to staff and whose end has not been mailed yet.
func (s *State) MailedAlerts() iter.Seq[MailedAlert] {
	return func(yield func(MailedAlert) bool) {
		for c := range s.mailedAlerts.Values() {
			if !yield(c.Alert) {
				return
			}
		}
	}
}

func (s *State) putMailedAlert(c *PutMailedAlert) error {
	if c == nil || c.Alert.Fingerprint == "" {
		return fmt.Errorf("cannot store a mailed alert without its fingerprint: %w", ErrBadChange)
	}
	key := []byte(c.Alert.Fingerprint + " " + c.Alert.To)
	if c.Alert.Summary == "" {
		s.mailedAlerts.Remove(key)
	} else {
		s.mailedAlerts.Set(key, c)
	}
	return nil
}
