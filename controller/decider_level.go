package controller

import (
	"fmt"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// establishLevel brings the cluster to a level at which this version can decide requests. It must
// run after the barrier, and before the session accepts any work.
//
// An older cluster is raised to policy.LevelMin only, so that an operator still decides when to
// give up the rollback to the previous release. The raise does not wait for all members, because
// one dead member would then block every mitigation. A member that is too old halts at the entry.
func (s *leaderSession) establishLevel() error {
	st := s.fsm.state.Load()
	switch {
	case st.Index() == 0:
		return s.processBatch() // The first commands of a new cluster set its level.
	case st.Level() >= policy.LevelMin:
		return nil
	}
	next, text, err := s.raiseToLevelMin(st)
	if err != nil {
		return fmt.Errorf("cannot raise the cluster from level %d to %d: %w", st.Level(), policy.LevelMin, err)
	}
	s.log.Warn("raised the cluster level", "from", st.Level(), "to", next.Level(), "result", text)
	if s.raised != nil {
		s.raised(next)
	}
	return nil
}

// raiseToLevelMin commits the raise, and returns the new State and the text of the verdict. The
// raise gets a log entry of its own, because all of its changes must take effect together.
func (s *leaderSession) raiseToLevelMin(st *policy.State) (*policy.State, string, error) {
	b := newBatch(s.log, s.packer, st, s.entryTime(), s.cache)
	b.loads = s.loads
	b.index = max(b.index, record.Index(s.raft.LastIndex()+1))
	cmd := Command{By: s.member, Reason: "the lowest level that this version supports", Request: &decide.FinalizeRequest{Level: policy.LevelMin}}
	d, err := b.decideAndAdd(cmd, [32]byte{})
	if err != nil {
		return nil, "", err
	}
	if d.Verdict.Kind == record.Refused {
		return nil, "", fmt.Errorf("%w: %s", ErrNotApplied, d.Verdict.Reason.Text)
	}
	res, err := s.commit(b)
	if err != nil {
		return nil, "", err
	}
	if res.conflict {
		return nil, "", fmt.Errorf("the entry conflicted with another log entry: %w", ErrNotApplied)
	}
	return res.state, d.Verdict.Reason.Text, nil
}
