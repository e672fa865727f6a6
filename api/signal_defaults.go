package api

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// defaultsPreview caches the documents of a cluster without policies, with the default policies
// added, so that these are compiled only once.
type defaultsPreview struct {
	version     policy.DocumentsVersion
	changes     []policy.Change
	precomputed *policy.Precomputed
}

// addWhatDefaultsWouldDo extends the verdicts of a cluster that stores no policy by what the default
// policies would do. Nothing of that is committed.
func (s *Server) addWhatDefaultsWouldDo(by record.Principal, signals []attack.Signal, verdicts []record.Verdict) {
	st := s.stateWithDefaults()
	if st == nil {
		return
	}
	for i, sig := range signals {
		why := &verdicts[i].Reason
		if sig.Kind == attack.SignalEnd || why.Code != reason.NoPolicy && why.Code != reason.Drill {
			continue
		}
		sig.Drill = false
		d := decide.Decide(st, &decide.SignalRequest{Signal: sig}, policy.Entry{At: st.At(), By: by})
		if len(d.Mitigations) > 0 && len(d.Mitigations[0].Rules) > 0 {
			m := d.Mitigations[0]
			why.Text += fmt.Sprintf("; the default policy %s would start %s: %s", m.Policy, format.Plural(len(m.Rules), "rule"), m.Rules[0])
			if len(m.Rules) > 1 {
				why.Text += ", and others"
			}
		} else if !strings.Contains(why.Text, d.Verdict.Reason.Text) {
			why.Text += "; the defaults would start no rule either: " + d.Verdict.Reason.Text
		}
	}
}

// stateWithDefaults returns the current state with the default policies applied. It returns nil if
// the cluster stores a policy.
func (s *Server) stateWithDefaults() *policy.State {
	st := s.ctrl.State()
	if s.deps.DefaultPolicies == nil || st.HasPolicies() {
		return nil
	}
	cached := s.defaultsPreview.Load()
	if cached == nil || cached.version != st.DocumentsVersion() {
		documents, _ := convert.DocumentsFromProto(s.deps.DefaultPolicies()) // The defaults are valid.
		cached = &defaultsPreview{version: st.DocumentsVersion(), changes: (&decide.ApplyRequest{Documents: documents}).Changes(st)}
		var err error
		if cached.precomputed, err = st.Precompute(cached.changes); err != nil {
			return nil
		}
		s.defaultsPreview.Store(cached)
	}
	after, err := st.Apply(policy.Entry{Index: st.Index() + 1, At: st.At(), Precomputed: cached.precomputed}, cached.changes)
	if err != nil {
		return nil
	}
	return after
}
