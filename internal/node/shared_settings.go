package node

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/tidegate/tidegate/internal/incident/history"
)

// sharedDigests returns a digest of each setting that must be equal on all nodes, by its key. A
// setting that is off has no entry. A digest covers the content of secrets instead of their names,
// and nothing that depends on the machine, such as paths and source addresses. The receivers of
// alerts are compared one by one; see notify.Router.
func (c Config) sharedDigests(secrets map[string]string) map[string]string {
	out := map[string]string{}
	set := func(key string, on bool, values ...any) {
		if on {
			out[key] = fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%#v", values)))
		}
	}
	a := c.Alerts
	set("alerts.token", a.Token != "", secrets[a.Token])
	set("alerts.user and secret", a.User != "", a.User, secrets[a.Secret])
	var keys []string
	for _, w := range a.Webhooks {
		keys = append(keys, secrets[w.Secret])
	}
	set("secret of alerts.webhooks", len(keys) > 0, slices.Sorted(slices.Values(keys)))
	set("alerts.mail_severity", a.MailSeverity != "" && a.MailSeverity != "info", a.MailSeverity)
	set("alerts.max_through_percent", a.MaxThrough != 0 && a.MaxThrough != defaultMaxThrough, a.MaxThrough)
	set("alerts.max_loss_percent", a.MaxLoss != 0 && a.MaxLoss != defaultMaxLoss, a.MaxLoss)

	m := c.Mail
	set("mail", m.Server != "", m.Server, m.From, m.ReplyTo, m.User, secrets[m.Secret], m.Language, m.Zone.String(), m.StaffOnly,
		m.NoLinkEmails, m.TLS, m.ServerName, m.CA != "", m.Templates != "", fmt.Sprint(m.OAuth))
	set("probes.enabled", c.Probes.Enabled)
	set("snmp", c.SNMP != SNMP{}, c.SNMP.sharedValues(secrets)...)
	usual := History{Days: int(history.DefaultKeep / day), SourceDays: int(history.DefaultKeepSources / day)}
	set("history", c.History != History{} && c.History != usual, c.History)
	set("cluster.timing", len(c.Cluster.Members) > 0, c.Cluster.Timing.Heartbeat)

	var routers []string
	for _, r := range c.Counters.Routers {
		routers = append(routers, fmt.Sprintf("%q", []any{
			r.Name, r.Via, r.Reader, r.Address, r.VRF, r.SNMP.sharedValues(secrets), r.GNMI.User, secrets[r.GNMI.PasswordSecret], r.GNMI.ServerName,
		}))
	}
	set("counters", len(routers) > 0, c.Counters.Interval, slices.Sorted(slices.Values(routers)))

	f := c.Flows
	var directories []string
	for _, dir := range f.Nfdump.Directories {
		directories = append(directories, filepath.Base(dir))
	}
	// Each node may query the collector on its own machine, so the URLs of collectors do not count.
	set("flows", f.HasStore(), f.NoRefinement, f.Collector != "", len(f.Shards), slices.Sorted(slices.Values(directories)),
		f.ClickHouse.URL, f.ClickHouse.User, secrets[f.ClickHouse.PasswordSecret], f.ClickHouse.Database, f.ClickHouse.Table)
	return out
}

func (c SNMP) sharedValues(secrets map[string]string) []any {
	return []any{secrets[c.CommunitySecret], c.User, secrets[c.PasswordSecret], secrets[c.PrivacySecret], c.Hash, c.Cipher}
}

// HasStore reports whether a flow store is configured.
func (f Flows) HasStore() bool {
	return f.Collector != "" || f.ClickHouse.URL != "" || len(f.Nfdump.Directories) > 0
}
