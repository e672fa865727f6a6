package detection

import (
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxAnswer is the size in bytes from which an answer takes no further collector's services. gRPC clients accept 4 MiB.
const maxAnswer = 2 << 20

// Answer returns the answer to a collector's report: the latest services of the collectors that get flows which it does not get, and
// whether one needs its own. Collectors with the same exporters exchange nothing.
func (r *Registry) Answer(detector, name string) *pb.ReportCollectorResponse {
	out := &pb.ReportCollectorResponse{}
	all := r.all()
	i := slices.IndexFunc(all, func(c *pb.Collector) bool { return keyOf(c) == key{detector, name} })
	if i < 0 {
		return out
	}
	own := all[i]
	size := 0
	for _, n := range rand.Perm(len(all)) { // so that each gets its turn when the answer is full
		other := all[n]
		if other == own || r.collectorState(other, r.now()) != working || !shareCustomers(own, other) {
			continue
		}
		out.ServicesWanted = out.GetServicesWanted() || len(missingAt(other, own)) > 0
		if len(missingAt(own, other)) == 0 || size >= maxAnswer {
			continue
		}
		from := other.GetDetector() + "/" + other.GetName()
		for _, z := range other.GetServices() {
			zone := &pb.ZoneServices{Collector: from, Prefix: z.GetPrefix(), Services: z.GetServices()}
			size += proto.Size(zone)
			out.Services = append(out.Services, zone)
		}
	}
	return out
}

// shareCustomers reports whether some customer may be watched by both collectors.
func shareCustomers(a, b *pb.Collector) bool {
	return a.GetShards() != b.GetShards() || a.GetShard() == b.GetShard()
}

// missingAt returns the addresses of the exporters whose flows other gets, and c does not.
func missingAt(c, other *pb.Collector) []string {
	delivers := func(to *pb.Collector, e *pb.Exporter) bool {
		state := exporterState(to, e)
		return e.GetLastFlow() != nil && (state == OK || state == lossy)
	}
	has := map[string]bool{}
	for _, e := range c.GetExporters() {
		has[e.GetAddress()] = delivers(c, e)
	}
	var out []string
	for _, e := range other.GetExporters() {
		if delivers(other, e) && !has[e.GetAddress()] {
			out = append(out, e.GetAddress())
		}
	}
	return out
}

// adviseFullExport says at each exporter of c if a working collector lacks it. That one sees only a part of each customer's load.
func (j *judgement) adviseFullExport(c *judged) {
	advised := map[string]bool{}
	for _, other := range j.collectors {
		if other == c || c.GetState() != working || other.GetState() != working {
			continue
		}
		for _, address := range missingAt(other.Collector, c.Collector) {
			if !advised[address] {
				advised[address] = true
				e := c.exporters[address]
				e.Advice = append(e.Advice, "Export to collector "+other.GetName()+" too: with a part of the flows, it can miss an overload.")
			}
		}
	}
}
