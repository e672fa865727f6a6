package webui

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestNearbyChartLabelsAreMerged(t *testing.T) {
	var marks []plot.Mark
	for _, second := range []int64{0, 5, 9, 10} {
		marks = append(marks, plot.Mark{At: time.Unix(second, 0), Text: "change"})
	}
	mergeNearbyLabels(marks, 10*time.Second)
	var got []string
	for _, m := range marks {
		got = append(got, m.Text)
	}
	if want := []string{"change +2", "", "", "change"}; !slices.Equal(got, want) {
		t.Errorf("labels = %q, want %q", got, want)
	}
}

func TestOnlyCustomersSeeOperatorContacts(t *testing.T) {
	s := newSite(t)
	s.desk.cfg.Contacts = []string{"noc@example.net"}
	s.checkPage("customer/uni-a/carl", "/", "noc@example.net")
	s.checkPage("operator/olga", "/", "!noc@example.net")
}

func TestStartFormReadsMultiplierAsBits(t *testing.T) {
	newSite(t).checkPage("operator/olga", "/start?target=203.0.113.9&do=rate&rate=1,5G", "At most 1.5Gbps")
}

func TestCircuitPageNamesNoCommandForItsButton(t *testing.T) {
	v := &circuitView{Incident: &pb.Incident{Assessment: incident.ProviderRequest("transit-a")}}
	if v.Step() == nil || strings.Contains(v.Advice(), "tidegate") {
		t.Errorf("button = %v, advice = %q; want a button, and advice without a command", v.Step(), v.Advice())
	}
}

func TestPreviewWarnsOfTakingTargetOffline(t *testing.T) {
	s := newSite(t)
	s.checkPage("operator/olga", "/start?target=203.0.113.9&do=discard", "All traffic to 203.0.113.9 is discarded")
	s.checkPage("operator/olga", "/start?target=203.0.113.9&do=discard&match=proto+udp", "!All traffic to")
}
