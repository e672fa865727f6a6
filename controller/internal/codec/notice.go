package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func packNotice(n record.Notice) *raftv1.Notice {
	return &raftv1.Notice{Kind: string(n.Kind), Due: packTime(n.Due), Told: n.Told}
}

func (c *codec) unpackNotice(n *raftv1.Notice) record.Notice {
	return record.Notice{Kind: record.NoticeKind(n.GetKind()), Due: c.unpackTime(n.GetDue()), Told: n.GetTold()}
}

func packMailRecord(ch *policy.NoteMailed) *raftv1.Change {
	m := &ch.Mailed
	return &raftv1.Change{Change: &raftv1.Change_NoteMailed{NoteMailed: &raftv1.NoteMailed{
		Address: m.Address, What: string(m.What), Text: m.Text,
		Notices: mapSlice(m.Notices, func(k record.NoticeKey) *raftv1.NoticeKey {
			return &raftv1.NoticeKey{Mitigation: uint64(k.Mitigation), Kind: string(k.Kind), Due: packTime(k.Due)}
		}),
	}}}
}

func (c *codec) unpackMailRecord(m *raftv1.NoteMailed) policy.Change {
	return &policy.NoteMailed{Mailed: record.Mailed{
		Address: m.GetAddress(), What: record.EventKind(m.GetWhat()), Text: m.GetText(),
		Notices: mapSlice(m.GetNotices(), func(k *raftv1.NoticeKey) record.NoticeKey {
			return record.NoticeKey{Mitigation: record.MitigationID(k.GetMitigation()), Kind: record.NoticeKind(k.GetKind()), Due: c.unpackTime(k.GetDue())}
		}),
	}}
}
