package webhook_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The bodies below have every field that the senders write, according to their source code.

const alertmanagerBody = `{"receiver":"tidegate","status":"firing","alerts":[%s],"notification_reason":"new alert","groupLabels":{"alertname":"Attack"},
"commonLabels":{"alertname":"Attack"},"commonAnnotations":{},"routeLabels":{},"externalURL":"http://am:9093","version":"4",
"groupKey":"{}/{target!=\"\"}:{alertname=\"Attack\"}","truncatedAlerts":%d}`

func alertmanagerAlert(status, target, fingerprint, ends string) string {
	return fmt.Sprintf(`{"status":%q,"labels":{"alertname":"Attack","target":%q,"vector":"dns_amplification"},"annotations":{"bits_per_second":"4.2e+09","summary":"an attack"},
"startsAt":"2026-03-01T02:59:00.123Z","endsAt":%q,"generatorURL":"http://prometheus:9090/graph?g0.expr=x","fingerprint":%q}`, status, target, ends, fingerprint)
}

// grafanaBody is the body from a Grafana contact point of type webhook. A resolved alert has no
// values.
const grafanaBody = `{"receiver":"tidegate","status":%[1]q,"alerts":[{"status":%[1]q,"labels":{"alertname":"Attack","grafana_folder":"net","target":"203.0.113.24","vector":"DNS amplification"},
"annotations":{"bits_per_second":"4.2 Gb/s"},"startsAt":"2026-03-01T02:59:00+01:00","endsAt":%[2]q,"generatorURL":"http://grafana/alerting/grafana/u1/view?orgId=1","fingerprint":"57c6d9296de2ad39",
"silenceURL":"http://grafana/alerting/silence/new","dashboardURL":"","panelURL":"","ruleUID":"u1","values":%[3]s,"valueString":"[ var='A' value=4.2e+09 ]","orgId":1}],
"groupLabels":{"alertname":"Attack"},"commonLabels":{"alertname":"Attack"},"commonAnnotations":{},"externalURL":"http://grafana/","appVersion":"12.1.0","version":"1",
"groupKey":"{}:{alertname=\"Attack\"}","truncatedAlerts":0,"orgId":1,"title":"[FIRING:1] Attack","state":"alerting","message":"**Firing**"}`

// fastNetMonBody is the body that FastNetMon Advanced posts. It passes the same document to its
// script.
const fastNetMonBody = `{"ip":"203.0.113.25","action":%q,"alert_scope":"host","attack_details":{"attack_uuid":"041eb504-2b33-4ff7-a6b7-8235408d5062","attack_severity":"middle",
"host_group":"global","protocol_version":"IPv4","initial_attack_power":282473,"attack_detection_source":"automatic","total_incoming_traffic":525000000,"total_incoming_pps":282472},"packet_dump":[]}`

// TestPayloadsOfRealSendersAreMapped posts the bodies of Alertmanager, Grafana and FastNetMon in a
// realistic order, and checks the verdicts and the number of active mitigations.
func TestPayloadsOfRealSendersAreMapped(t *testing.T) {
	l := newLab(t)
	const ended = "2026-03-01T02:59:59Z"
	// The rows run in order on one lab. Each entry of want is the kind and the code of a verdict,
	// and active is the number of mitigations afterwards.
	rows := []struct {
		name, hook, body string
		want             []string
		active           int
	}{
		{"Alertmanager, two victims", "am", fmt.Sprintf(alertmanagerBody, alertmanagerAlert("firing", "203.0.113.20", "a1", never)+","+alertmanagerAlert("firing", "203.0.113.21", "a2", never), 0), []string{"mitigated mitigated", "mitigated mitigated"}, 2},
		{"another group, cut short", "am", fmt.Sprintf(alertmanagerBody, alertmanagerAlert("firing", "203.0.113.22", "b1", never), 3), []string{"mitigated mitigated"}, 3},
		{"one is over, one goes on", "am", fmt.Sprintf(alertmanagerBody, alertmanagerAlert("resolved", "203.0.113.20", "a1", ended)+","+alertmanagerAlert("firing", "203.0.113.21", "a2", never), 0), []string{"ended attack_over", "merged repetition"}, 2},
		{"Grafana", "am", fmt.Sprintf(grafanaBody, "firing", never, `{"A":4.2e9}`), []string{"mitigated mitigated"}, 3},
		{"Grafana, over", "am", fmt.Sprintf(grafanaBody, "resolved", ended, "null"), []string{"ended attack_over"}, 2},
		{"FastNetMon Advanced", "callback", fmt.Sprintf(fastNetMonBody, "ban"), []string{"mitigated mitigated"}, 3},
		{"FastNetMon Advanced, over", "callback", fmt.Sprintf(fastNetMonBody, "unban"), []string{"ended attack_over"}, 2},
		{"a list of events", "callback", "[" + strings.Replace(fmt.Sprintf(fastNetMonBody, "ban"), "041eb504", "00000000", 1) + "," + fmt.Sprintf(fastNetMonBody, "unban") + "]", []string{"mitigated mitigated", "ended repetition"}, 3},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			l.advance(1)
			a := l.post(r.hook, r.body)
			if a.code != http.StatusOK {
				t.Fatalf("POST to webhook %q = %d %s, want 200", r.hook, a.code, a.body)
			}
			var got []string
			for i := range r.want {
				got = append(got, a.verdict(t, i))
			}
			if diff := cmp.Diff(r.want, got); diff != "" {
				t.Errorf("verdicts (-want +got):\n%s\n%s", diff, a.body)
			}
			if n := l.fake.State().ActiveCount(); n != r.active {
				t.Errorf("%d mitigations are active, want %d", n, r.active)
			}
		})
	}
}
