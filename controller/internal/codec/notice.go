package codec

import (
	"github.com/tidegate/tidegate/policy"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func packNotice(n policy.Notice) *raftv1.Notice {
	return &raftv1.Notice{Kind: string(n.Kind), Due: packTime(n.Due), Told: n.Told}
}

func (c *codec) unpackNotice(n *raftv1.Notice) policy.Notice {
	return policy.Notice{Kind: policy.NoticeKind(n.GetKind()), Due: c.unpackTime(n.GetDue()), Told: n.GetTold()}
}

func packMailRecord(ch *policy.NoteMailed) *raftv1.Change {
	m := &ch.Mailed
	return &raftv1.Change{Change: &raftv1.Change_NoteMailed{NoteMailed: &raftv1.NoteMailed{
		Address: m.Address, What: string(m.What), Text: m.Text,
		Notices: mapSlice(m.Notices, func(k policy.NoticeKey) *raftv1.NoticeKey {
			return &raftv1.NoticeKey{Mitigation: uint64(k.Mitigation), Kind: string(k.Kind), Due: packTime(k.Due)}
		}),
	}}}
}

func (c *codec) unpackMailRecord(m *raftv1.NoteMailed) policy.Change {
	return &policy.NoteMailed{Mailed: policy.Mailed{
		Address: m.GetAddress(), What: policy.EventKind(m.GetWhat()), Text: m.GetText(),
		Notices: mapSlice(m.GetNotices(), func(k *raftv1.NoticeKey) policy.NoticeKey {
			return policy.NoticeKey{Mitigation: policy.MitigationID(k.GetMitigation()), Kind: policy.NoticeKind(k.GetKind()), Due: c.unpackTime(k.GetDue())}
		}),
	}}
}
