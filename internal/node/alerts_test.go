package node

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestReadAlerts checks that valid alerts sections are parsed with their defaults, and that invalid
// ones yield an error that names the problem without repeating a password.
func TestReadAlerts(t *testing.T) {
	t.Parallel()
	const head = "node: n1\ndata_dir: d\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {am: s/am, ops: s/ops}\nalerts:\n"
	for _, row := range []struct {
		name, text string
		want       Alerts
		problem    string
	}{
		{"Alertmanager and webhook", "  alertmanager: [\"http://127.0.0.1:9093\", \"https://am.example.net/alerts/\"]\n  token: am\n  webhooks: [{url: \"https://ops.example.net/x?y=1\", secret: ops}]\n", Alerts{
			Alertmanagers: []string{"http://127.0.0.1:9093", "https://am.example.net/alerts/"}, Token: "am", Webhooks: []AlertWebhook{{"https://ops.example.net/x?y=1", "ops"}}, MaxThrough: 5, MaxLoss: 10,
		}, ""},
		{"higher max_through_percent", "  alertmanager: [\"http://127.0.0.1:9093\"]\n  max_through_percent: 12.5\n", Alerts{Alertmanagers: []string{"http://127.0.0.1:9093"}, MaxThrough: 12.5, MaxLoss: 10}, ""},
		{"max_loss_percent above 100", "  alertmanager: [\"http://am\"]\n  max_loss_percent: 101\n", Alerts{}, "alerts.max_loss_percent: is 101"},
		{"max_through_percent of 0", "  alertmanager: [\"http://127.0.0.1:9093\"]\n  max_through_percent: 0\n", Alerts{}, "alerts.max_through_percent: is 0; write a number above 0, up to 100"},
		{"basic authentication", "  alertmanager: [\"https://am\"]\n  user: u\n  secret: am\n", Alerts{Alertmanagers: []string{"https://am"}, User: "u", Secret: "am", MaxThrough: 5, MaxLoss: 10}, ""},
		{"a user and a token", "  user: u\n  secret: am\n  token: am\n", Alerts{}, "alerts.token: cannot be combined"},
		{"no receiver", "  token: am\n", Alerts{}, "alerts.alertmanager: is missing"},
		{"only mail", "  mail: [a@example.net, a@example.net]\n  mail_severity: page\nmail: {server: \"localhost:25\", from: b@example.net}\n", Alerts{
			MailTo: []string{"a@example.net"}, MailSeverity: "page", MaxThrough: 5, MaxLoss: 10,
		}, ""},
		{"mail without a server", "  mail: [a@example.net]\n", Alerts{}, "alerts.mail: needs a mail server"},
		{"no mail address", "  mail: [soc]\n", Alerts{}, "is not a mail address"},
		{"an unknown severity", "  mail_severity: critical\n", Alerts{}, "write info, warning or page"},
		{"no address", "  alertmanager: [\"127.0.0.1:9093\"]\n", Alerts{}, "is not a valid URL such as http://127.0.0.1:9093"},
		{"a password in the address", "  alertmanager: [\"http://me:pa55@127.0.0.1:9093\"]\n", Alerts{}, "is not a valid URL"},
		{"an unknown secret", "  alertmanager: [\"http://127.0.0.1:9093\"]\n  token: other\n", Alerts{}, "alerts.token: is not the name of one of the secrets"},
		{"a webhook that is not signed", "  webhooks: [{url: \"http://127.0.0.1/x\"}]\n", Alerts{}, "alerts.webhooks[0].secret: is missing"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			cfg, err := ParseConfig("n.yaml", "/etc/x", []byte(head+row.text))
			switch {
			case row.problem == "" && err != nil:
				t.Fatal(err)
			case row.problem != "" && (err == nil || !strings.Contains(err.Error(), row.problem) || strings.Contains(err.Error(), "pa55")):
				t.Fatalf("ParseConfig() error = %v, want one containing %q and no password", err, row.problem)
			}
			if diff := cmp.Diff(row.want, cfg.Alerts); diff != "" {
				t.Errorf("Alerts (-want +got):\n%s", diff)
			}
		})
	}
}
