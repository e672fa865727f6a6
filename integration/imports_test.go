package integration_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// modulePath is the prefix of this module's import paths.
const modulePath = "github.com/tidegate/tidegate/"

// anything is the entry of the field layer.may that permits importing every other layer.
const anything = "*"

// layer is a group of packages with common import rules. A package belongs to the layer whose path
// is the longest prefix of the package's path, so a new directory inherits its parent's rules. A
// package in no layer is rejected, so adding one requires an explicit entry in the variable layers.
type layer struct {
	path string
	// The field may lists the other layers that this layer may import (CONTRIBUTING.md, "Imports go
	// one way"). An entry NAME/... includes the layers below NAME.
	may []string
	// pure marks a layer without side effects. From outside the module, it may import only the
	// packages in pureStandard and in the field libraries.
	pure      bool
	libraries []string
}

var layers = []layer{
	// The parsers compile their regular expressions on first use, under a sync.Once, because most
	// commands need none.
	{path: "internal/config/spelling", pure: true, libraries: []string{"sync"}},
	{path: "bgp/flowspec", pure: true},
	// This package generates random rules for tests. Randomness is not pure, so it is a separate
	// layer, which production code may not import.
	{path: "internal/testing/flowspectest", may: []string{"bgp/flowspec"}},
	{path: "bgp/community", pure: true},
	{path: "internal/line/congestion", pure: true},
	{path: "bgp/wanted", may: []string{"bgp/flowspec", "bgp/community"}, pure: true},
	// Router capabilities and the cost of a rule. The policy checks them before it announces a
	// rule.
	{path: "bgp/profile", may: []string{"bgp/flowspec", "internal/lib/format"}, pure: true},
	// Renders rules as router configuration.
	{path: "bgp/config/render", may: []string{"bgp/flowspec"}, pure: true},
	// Access lists that protect link addresses on edge routers.
	{path: "bgp/config/acl", may: []string{"bgp/flowspec"}, pure: true},
	// The router's side of the configuration of its sessions with the nodes, from embedded templates.
	{
		path: "bgp/config/setup", may: []string{"bgp/flowspec", "bgp/wanted", "bgp/community"},
		pure: true, libraries: []string{"embed", "reflect", "text/template"},
	},
	// The policy packages, from the lowest layer to the highest.
	{path: "policy/ident", pure: true},
	{path: "policy/reason", pure: true},
	{path: "policy/space", may: []string{"policy/reason", "bgp/flowspec"}, pure: true, libraries: []string{"github.com/gaissmai/bart"}},
	{path: "policy/table", pure: true},
	{path: "policy/internal/opaque", may: []string{"policy/space"}, pure: true},
	// The records of links and their usage.
	{path: "policy/links", may: []string{"policy/space", "policy/internal/opaque"}, pure: true},
	{path: "policy/attack", may: []string{"policy/reason", "policy/space", "bgp/flowspec", "bgp/wanted", "internal/lib/format"}, pure: true},
	{
		path: "policy/inventory",
		may: []string{
			"policy/reason", "policy/space", "policy/table", "policy/attack", "bgp/flowspec", "bgp/wanted", "policy/internal/opaque",
			"bgp/profile", "bgp/community", "internal/lib/format",
		},
		pure: true, libraries: []string{"cel.dev/cel-go", "reflect"},
	},
	{
		path: "policy",
		may: []string{
			"policy/reason", "policy/space", "policy/table", "policy/attack", "policy/inventory", "policy/links",
			"bgp/flowspec", "bgp/wanted", "bgp/profile", "bgp/community", "internal/lib/format",
		},
		pure: true,
		libraries: []string{
			// A State has many concurrent readers, so it computes derived values under a sync.Once.
			// Its digest walks the fields of every record by reflection.
			"sync", "reflect",
		},
	},
	// The decisions that only the leader makes. Every node runs package policy, which must not
	// import this package, because the raft log holds the finished decisions (design decision 5).
	// Packages that build a request or preview a decision may import it.
	{
		path: "policy/decide",
		may: []string{
			"policy", "policy/reason", "policy/space", "policy/attack", "policy/inventory", "policy/links",
			"bgp/flowspec", "bgp/wanted", "bgp/profile",
		},
		pure: true, libraries: []string{"sync", "reflect", "github.com/gaissmai/bart"},
	},
	// The leader's memory of signals. Previews read a part of it concurrently, under a mutex.
	{
		path: "policy/schedule", may: []string{"policy", "policy/decide", "policy/attack", "policy/reason", "bgp/flowspec"},
		pure: true, libraries: []string{"sync"},
	},
	// Test helpers for policy and policy/decide. The binary does not link them.
	{path: "policy/internal/hashedtest", may: []string{"policy", "policy/inventory"}},
	{path: "proto/tidegate/v1"},
	{path: "proto/tidegate/raft/v1"},
	// The controller declares the Speaker interface that it needs, and does not import bgp.
	{path: "controller", may: []string{
		"policy/...", "bgp/flowspec", "bgp/wanted", "proto/tidegate/raft/v1", "controller/internal/codec", "controller/internal/logstore",
		"controller/internal/readahead",
	}},
	{path: "bgp", may: []string{"bgp/flowspec", "bgp/wanted", "bgp/community", "bgp/internal/session"}},
	// Access to a speaker over a Unix socket (design decision 7).
	{path: "proto/tidegate/speaker/v1"},
	{path: "bgp/remote", may: []string{"bgp/flowspec", "bgp/wanted", "bgp/community", "proto/tidegate/speaker/v1"}},
	// Strict decoding of hand-written files.
	{path: "internal/config/strict", may: []string{"bgp/flowspec"}},
	// The controller returns the speaker's status as a type of bgp/wanted, so api imports that
	// package.
	{path: "api", may: []string{
		"api/scope", "bgp/config/acl", "internal/importer", "internal/incident/transit/...",
		"api/auth", "api/client", "api/internal/convert", "api/offline", "bgp/flowspec", "bgp/wanted", "controller",
		"internal/monitor/certwatch", "internal/config/manifest", "internal/traffic/signature", "internal/flow", "internal/lib/format",
		"internal/detect/rollout", "internal/monitor/canary", "internal/monitor/counters", "internal/monitor/linkusage", "internal/monitor/collectorhealth", "internal/incident/...", "internal/monitor/upstream", "internal/traffic/impact",
		"internal/line/probes", "internal/monitor/members", "internal/health",
		"internal/notify/mail", "policy", "policy/decide", "policy/attack", "policy/inventory", "policy/links", "policy/reason",
		"policy/space", "proto/tidegate/v1",
	}},
	// What a customer may see. Reports and mail share it with the API.
	{path: "api/scope", may: []string{
		"api", "api/auth", "api/internal/convert", "internal/incident", "internal/traffic/impact", "policy/...", "proto/tidegate/v1",
	}},
	// The commands. They may import everything, unlike the packages that serve them.
	{path: "cmd/tidegate", may: []string{anything}},
	{path: "cmd/tidegate/defaults"},
	{path: "internal/cli", may: []string{anything}},
	{path: "internal/cli/client", may: []string{
		"api", "api/auth", "internal/config/manifest", "internal/config/strict", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "internal/detect/fastnetmon", may: []string{"bgp/flowspec", "policy/attack", "proto/tidegate/v1"}},
	{path: "internal/cli/policycheck", may: []string{
		"api", "bgp/flowspec", "internal/config/manifest", "internal/config/strict", "policy/reason", "proto/tidegate/v1",
	}},
	{
		path: "internal/node",
		may: []string{
			"cmd/tidegate/defaults", "internal/config/manifest", // for what the default policies would do
			"policy",           // for the callback that finds a mitigation's incident
			"policy/inventory", // for the callback that finds the index of an upstream's interface
			"api", "api/auth", "api/auth/pki", "api/webui", "api/webui/signin", "api/rest",
			"api/webhook", "bgp", "bgp/flowspec", "bgp/remote", "bgp/wanted", "controller",
			"internal/monitor/certwatch", "internal/config/strict", "internal/flow", "internal/flow/clickhouse", "internal/collector", "internal/flow/nfdump",
			"internal/lib/format", "internal/monitor/linkusage", "internal/monitor/outbound", "internal/incident/...", "internal/monitor/upstream", "internal/notify", "internal/notify/mail",
			"internal/monitor/counters", "internal/monitor/collectorhealth", "internal/monitor/bystander", "internal/monitor/scrubber", "internal/router/telemetry/...", "proto/tidegate/speaker/v1", "proto/tidegate/v1",
			"internal/line/probes", "internal/incident/transit/sampler", "internal/detect/rollout", "internal/monitor/members",
		},
	},
	{path: "internal/cli/newnode", may: []string{"api/auth", "api/auth/pki", "bgp/flowspec", "internal/config/strict", "internal/node"}},
	{
		path: "internal/cli/output",
		may: []string{
			"api/auth", "api/auth/pki", "api/client", "bgp/flowspec", "controller", "internal/cli/policycheck", "internal/collector/replay", "internal/router/enforcer",
			"internal/config/manifest", "internal/lib/format", "internal/importer/routers", "internal/monitor/collectorhealth", "internal/incident/...", "internal/traffic/impact", "policy/inventory",
			"policy/reason", "proto/tidegate/speaker/v1", "proto/tidegate/v1", "internal/health",
		},
	},
	// Each package of the API and each internal package has its own entry.
	{path: "internal/testing/apitest", may: []string{"bgp/wanted", "controller", "policy", "policy/decide", "policy/attack", "policy/reason"}},
	{path: "api/auth", may: []string{"bgp/flowspec", "internal/config/strict", "proto/tidegate/v1"}},
	{path: "api/auth/pki", may: []string{"api/auth", "internal/config/strict"}},
	{path: "api/client", may: []string{"api/auth", "proto/tidegate/v1"}},
	{path: "api/offline", may: []string{
		"api/internal/convert", "bgp/flowspec", "policy", "policy/decide", "policy/attack", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "api/webui", may: []string{
		"api/auth", "api/webui/signin", "bgp/flowspec", "internal/config/manifest", "internal/lib/format", "internal/traffic/impact", "internal/incident", "internal/report",
		"internal/health", "internal/monitor/collectorhealth", "internal/report/plot", "policy/attack", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "api/webui/signin", may: []string{"api/auth", "policy", "policy/inventory"}},
	{path: "api/rest", may: []string{
		"api", "api/auth", "bgp/flowspec", "internal/config/manifest", "internal/config/strict", "proto/tidegate/v1",
	}},
	{path: "api/internal/convert", may: []string{
		"api/auth", "bgp/community", "bgp/flowspec", "bgp/wanted", "policy", "policy/decide", "policy/attack",
		"policy/inventory", "policy/links", "policy/reason", "policy/space", "proto/tidegate/v1", "internal/detect/shard", "internal/lib/format",
		"internal/config/profiledoc",
	}},
	{path: "api/webhook", may: []string{
		"api", "api/auth", "api/rest", "bgp/flowspec", "internal/config/strict", "internal/lib/signing",
		"policy", "policy/decide", "policy/attack", "policy/inventory", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "bgp/internal/session", may: []string{"bgp", "bgp/community", "bgp/flowspec", "bgp/wanted"}},
	{path: "controller/internal/codec", may: []string{
		"bgp/flowspec", "bgp/wanted", "controller/internal/readahead", "policy", "policy/attack", "policy/inventory",
		"policy/reason", "policy/space", "policy/table", "proto/tidegate/raft/v1",
	}},
	{path: "controller/internal/logstore", may: []string{"controller/internal/codec"}},
	{path: "controller/internal/readahead"},
	{path: "internal/monitor/certwatch", may: []string{"api/auth", "policy"}},
	{path: "internal/config/manifest", may: []string{"bgp/flowspec", "internal/config/strict", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/config/profiledoc", may: []string{"bgp/flowspec", "bgp/profile", "proto/tidegate/v1"}},
	{path: "internal/detect", may: []string{
		"bgp/flowspec", "internal/config/strict", "internal/detect/shard", "internal/traffic/signature", "internal/flow", "internal/flow/decode", "policy/attack", "policy/space",
		"proto/tidegate/v1", "bgp/profile", "policy/reason", "internal/config/profiledoc", "internal/detect/lifecycle",
	}},
	{
		path: "internal/traffic/signature",
		may:  []string{"bgp/flowspec", "bgp/profile", "internal/lib/format", "policy/attack", "policy/space"},
		pure: true, libraries: []string{"sync"},
	},
	{path: "internal/detect/lifecycle", pure: true},
	{path: "internal/detect/shard"},
	{path: "internal/router/qualify", may: []string{
		"bgp/flowspec", "bgp/profile", "internal/config/profiledoc", "internal/router/qualify/probe", "policy", "policy/attack", "policy/inventory",
		"policy/space", "proto/tidegate/v1",
	}},
	{path: "internal/router/qualify/probe", may: []string{"bgp/flowspec"}},
	{path: "internal/router/qualify/qualifytest", may: []string{"internal/lab/netns"}},
	{path: "internal/flow", may: []string{"bgp/flowspec", "policy/space"}},
	{path: "internal/flow/topdst"},
	{path: "internal/collector/downsample", may: []string{"bgp/flowspec", "internal/flow", "internal/flow/decode"}},
	{path: "internal/flow/capture", may: []string{"bgp/flowspec"}},
	{path: "internal/flow/clickhouse", may: []string{"bgp/flowspec", "internal/flow", "internal/flow/decode", "policy/space"}},
	{path: "internal/collector", may: []string{"api/auth", "bgp/flowspec", "internal/flow", "internal/collector/downsample", "internal/flow/decode", "policy/space"}},
	{path: "internal/flow/decode", may: []string{"bgp/flowspec", "internal/flow/capture"}},
	{path: "internal/flow/flowstest", may: []string{"bgp/flowspec", "internal/flow"}},
	{path: "internal/flow/kafka", may: []string{"internal/flow/decode"}},
	{path: "internal/flow/nfdump", may: []string{"bgp/flowspec", "internal/flow", "internal/flow/decode"}},
	{path: "internal/line/ports", may: []string{"internal/traffic/signature", "internal/flow/decode", "proto/tidegate/v1"}},
	{path: "internal/flow/missingfields", pure: true},
	{path: "internal/lib/format", pure: true},
	{path: "internal/display", may: []string{"proto/tidegate/v1"}, pure: true, libraries: []string{"google.golang.org/protobuf"}},
	{path: "internal/display/manual"},
	{path: "internal/config/userinput", may: []string{"bgp/flowspec"}},
	{path: "internal/importer", may: []string{"bgp/flowspec", "policy/inventory", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/importer/netbox", may: []string{"bgp/flowspec", "internal/importer", "policy/inventory", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/importer/routers", may: []string{"bgp/flowspec", "internal/importer", "policy/inventory", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/importer/rpki", may: []string{"bgp/flowspec", "internal/importer", "proto/tidegate/v1"}},
	{path: "internal/importer/table", may: []string{
		"bgp/flowspec", "internal/config/strict", "internal/importer", "policy/inventory", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "internal/monitor/canary", may: []string{"bgp/flowspec", "bgp/wanted", "policy", "policy/decide"}},
	// This layer must not import controller, so that polling shares no lock with decisions. Package
	// canary must not import this layer, because missing counters must not end a canary trial.
	{path: "internal/monitor/counters", may: []string{
		"bgp/flowspec", "bgp/wanted", "internal/incident", "internal/router/telemetry", "policy", "policy/inventory",
		"proto/tidegate/v1",
	}},
	{path: "internal/monitor/outbound", may: []string{"bgp/flowspec", "internal/flow", "policy", "policy/space"}},
	{path: "internal/monitor/linkusage", may: []string{
		"bgp/flowspec", "controller", "internal/flow", "policy", "policy/decide", "policy/inventory", "policy/links",
		"policy/space",
	}},
	{path: "internal/detect/rollout", may: []string{"internal/monitor/collectorhealth", "policy", "policy/attack", "policy/decide", "policy/inventory", "policy/space", "proto/tidegate/v1"}},
	{path: "internal/monitor/collectorhealth", may: []string{"internal/line/ports", "internal/router/telemetry/snmp", "policy/inventory", "internal/detect/shard", "policy", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/line/probes", may: []string{"bgp/flowspec", "policy", "policy/attack", "policy/inventory", "proto/tidegate/v1"}},
	{path: "internal/collector/heartbeat", may: []string{
		"internal/detect", "internal/flow", "internal/collector", "internal/flow/decode", "internal/monitor/collectorhealth", "proto/tidegate/v1",
		"internal/detect/shard", "internal/flow/kafka", "internal/line/ports", "bgp/flowspec",
	}},
	// A node's records of attacks. The subpackages import this package, which imports impact
	// (design decision 9).
	{path: "internal/incident", may: []string{
		"bgp/flowspec", "internal/traffic/signature", "internal/flow", "internal/lib/format", "internal/traffic/impact", "internal/incident/transit", "policy", "policy/attack",
		"policy/decide", "policy/inventory", "policy/reason", "policy/space", "proto/tidegate/v1",
	}},
	{path: "internal/incident/history", may: []string{"internal/incident", "policy", "policy/reason", "proto/tidegate/v1"}},
	{path: "internal/incident/replication", may: []string{
		"bgp/flowspec", "internal/incident", "internal/incident/history", "policy", "policy/inventory", "proto/tidegate/v1",
	}},
	{path: "internal/incident/analyzer", may: []string{
		"bgp/flowspec", "internal/traffic/signature", "internal/flow", "internal/line/ports", "internal/traffic/impact", "internal/incident", "policy", "policy/attack",
		"policy/decide", "policy/inventory", "policy/reason", "policy/space", "proto/tidegate/v1",
	}},
	{path: "internal/monitor/bystander", may: []string{
		"bgp/flowspec", "controller", "internal/traffic/signature", "internal/flow", "internal/traffic/impact", "policy", "policy/decide", "policy/inventory",
		"policy/space", "proto/tidegate/v1", "internal/incident/transit",
	}},
	{path: "internal/monitor/scrubber", may: []string{
		"bgp/flowspec", "controller", "internal/incident", "policy", "policy/attack", "policy/inventory",
	}},
	{path: "internal/monitor/upstream", may: []string{
		"bgp/flowspec", "bgp/wanted", "controller", "internal/flow", "internal/incident", "internal/router/telemetry/snmp", "policy",
		"internal/lib/format", "internal/incident/transit", "policy/inventory", "proto/tidegate/v1",
	}},
	// The analysis of a full transit circuit, and the queries that feed it.
	{
		path: "internal/incident/transit",
		may: []string{
			"bgp/config/acl", "bgp/flowspec", "internal/traffic/signature", "internal/flow", "policy", "policy/attack", "policy/inventory", "policy/space",
		},
		pure: true,
	},
	{path: "internal/incident/transit/sampler", may: []string{
		"internal/traffic/signature", "internal/flow", "internal/traffic/impact", "internal/monitor/upstream", "internal/incident/transit", "policy", "policy/inventory",
	}},
	{path: "internal/traffic/impact", may: []string{
		"bgp/config/acl", "bgp/wanted", "policy/attack", "policy/decide",
		"bgp/flowspec", "internal/traffic/signature", "internal/flow", "internal/flow/capture", "policy", "policy/inventory", "internal/lib/format", "policy/space", "proto/tidegate/v1",
	}},
	{path: "internal/notify", may: []string{
		"internal/notify/mail", "internal/incident/transit", "policy/attack", "policy/decide", "proto/tidegate/v1",
		"internal/display/manual", "internal/monitor/collectorhealth", "internal/monitor/members", "bgp/wanted",
		"controller", "internal/monitor/certwatch", "internal/lib/format", "internal/incident", "internal/lib/signing",
		"policy", "policy/inventory", "policy/reason",
	}},
	{path: "internal/notify/mail", may: []string{
		"api/scope", "controller", "internal/lib/format", "internal/incident", "internal/report", "policy", "policy/decide", "policy/attack", "policy/reason",
		"internal/display/manual", "policy/inventory", "policy/links", "proto/tidegate/v1",
	}},
	{path: "internal/collector/replay", may: []string{
		"bgp/flowspec", "internal/traffic/impact", "internal/incident", "internal/incident/analyzer", "internal/notify", "policy", "policy/attack", "policy/inventory",
		"api/offline", "internal/detect", "internal/flow", "internal/flow/capture", "internal/flow/clickhouse", "internal/collector",
		"internal/flow/decode", "internal/flow/kafka", "internal/flow/nfdump", "internal/line/ports", "proto/tidegate/v1",
	}},
	{path: "internal/report", may: []string{
		"api/scope", "policy/inventory",
		"bgp/flowspec", "internal/lib/format", "internal/incident", "internal/report/plot", "policy/attack", "policy/reason", "proto/tidegate/v1",
	}},
	{path: "internal/health", may: []string{
		"api/auth", "internal/incident", "internal/monitor/collectorhealth", "internal/report", "internal/traffic/impact", "policy/attack",
		"proto/tidegate/v1",
	}},
	{path: "internal/report/plot", may: []string{"internal/lib/format", "proto/tidegate/v1"}},
	{path: "internal/lib/signing"},
	{path: "internal/lib/atomicfile"},
	{path: "internal/lib/plaintext"},
	{path: "internal/lib/sleep"},
	{path: "internal/lib/skew"},
	{path: "internal/lib/tunnel"},
	{path: "internal/monitor/members"},
	{path: "internal/router/telemetry", may: []string{"bgp/flowspec"}},
	{path: "internal/router/telemetry/gnmi", may: []string{"bgp/flowspec", "internal/router/telemetry"}},
	{path: "internal/router/telemetry/snmp", may: []string{"bgp/flowspec", "internal/flow", "internal/router/telemetry", "policy"}},
	// Enforcement on Linux routers.
	{path: "bgp/receiver", may: []string{"bgp", "bgp/flowspec"}},
	{path: "internal/router/enforcer", may: []string{"internal/config/strict", "bgp/receiver", "bgp", "bgp/flowspec", "bgp/wanted"}},
	// Random rules and packets for the enforcer's tests. Like flowspectest, the binary does not
	// link it.
	{path: "internal/router/enforcer/enforcertest", may: []string{"bgp/flowspec", "internal/testing/flowspectest"}},
	// The lab, which ships as `tidegate demo`, `lab` and `drill`, from the lowest layer to the
	// highest.
	{path: "internal/lab/netns"},
	{path: "internal/lab/truth"},
	{path: "internal/lab/sim", may: []string{"bgp/flowspec", "internal/traffic/signature", "internal/flow"}},
	{path: "internal/lab/traffic", may: []string{"internal/config/strict", "bgp/flowspec", "policy/...", "internal/flow/capture"}},
	{path: "internal/lab/detector", may: []string{"internal/lab/traffic", "internal/lab/sim", "bgp/flowspec", "policy/...", "proto/tidegate/v1"}},
	{path: "internal/lab/topology", may: []string{"internal/lab/netns", "api", "internal/config/strict", "api/auth", "api/auth/pki"}},
	{path: "internal/lab/demo", may: []string{
		"api", "bgp", "bgp/flowspec", "internal/cli/client", "internal/cli/output", "proto/tidegate/v1",
		"api/auth", "api/auth/pki", "internal/config/manifest", "internal/lib/format",
		"bgp/receiver", "internal/lab/sim", "internal/traffic/signature",
	}},
	{path: "internal/lab/drill", may: []string{anything}},
	// The lab's topology and scenarios: embedded files, and no code.
	{path: "internal/lab/network"},
	{path: "internal/lab/scenarios"},
	// Runs third-party routers and detectors as processes.
	{path: "integration/routers", may: []string{"internal/lab/netns", "bgp/flowspec", "bgp/config/setup", "bgp/wanted"}},
	// The fake clock for the tests of all packages.
	{path: "internal/testing/faketime"},
	{path: "internal/testing/wallclock"},
	// The generated tables of the manual, for the tests of all packages.
	{path: "internal/testing/docstest"},
	// The check of encoded field names, for the tests of all packages.
	{path: "internal/testing/encodingtest"},
	{path: "internal/testing/record", may: []string{"proto/tidegate/v1"}},
	// All other packages below integration are tests.
	{path: "integration", may: []string{anything}},
}

// helpers lists small packages that import at most bgp/flowspec or the API's messages. Every layer
// may import them, except that a pure layer may import only the pure ones.
var helpers = []string{"internal/display", "internal/config/spelling", "internal/config/strict", "internal/lib/atomicfile", "internal/flow/topdst", "internal/flow/missingfields", "internal/lib/format", "internal/line/congestion", "internal/lib/plaintext", "internal/lib/sleep", "internal/lib/skew", "internal/lib/tunnel", "internal/config/userinput", "policy/ident"}

// pureStandard lists the standard library packages that a pure package may import. It excludes I/O,
// randomness, logging and anything that blocks. Package time is listed for durations, and the
// linter forbids time.Now. Do not add the packages unique or weak: they may wait for a whole
// garbage collection, which takes half a second in a large network.
var pureStandard = []string{
	"bytes", "cmp", "container", "crypto/sha256", "encoding/base64", "encoding/binary", "encoding/hex",
	"encoding/json", "errors", "fmt", "hash", "hash/crc32", "iter", "maps", "math", "math/big", "math/bits", "net/netip",
	"regexp", "slices", "sort", "strconv", "strings", "time", "unicode", "unicode/utf8",
}

// confinedModule is a third-party module that only one part of the repository may import, so that
// the rest does not depend on its API. The field owner names that part, and the function in the
// field "in" reports whether a package belongs to it.
type confinedModule struct {
	module string
	in     func(pkg string) bool
	owner  string
}

var confinedModules = []confinedModule{
	{"github.com/osrg/gobgp", func(pkg string) bool { return pkg == "bgp/internal/session" }, "bgp/internal/session"},
	{"github.com/hashicorp/raft", func(pkg string) bool { return isUnder(pkg, "controller") }, "controller"},
	{"github.com/hashicorp/raft-boltdb", func(pkg string) bool { return isUnder(pkg, "controller") }, "controller"},
	{"github.com/hashicorp/raft-wal", func(pkg string) bool { return isUnder(pkg, "controller") }, "controller"},
	{"github.com/gosnmp/gosnmp", func(pkg string) bool { return pkg == "internal/router/telemetry/snmp" }, "internal/router/telemetry/snmp"},
	{"github.com/openconfig/gnmi", func(pkg string) bool { return pkg == "internal/router/telemetry/gnmi" }, "internal/router/telemetry/gnmi"},
	{"github.com/wneessen/go-mail", func(pkg string) bool { return pkg == "internal/notify/mail" }, "internal/notify/mail"},
}

// topFolders lists the directories that are allowed at the top of the repository. Git ignores bin
// and .cache.
var topFolders = []string{
	"api", "bgp", "cmd", "controller", "docs", "integration", "internal", "policy", "proto",
	".ci", ".git", ".github", "bin", ".cache",
}

// listedPackage holds the fields of `go list -json` that the checks read.
type listedPackage struct {
	ImportPath   string
	Dir          string
	GoFiles      []string
	Imports      []string
	TestImports  []string
	XTestImports []string
}

// isUnder reports whether path is root or is below root.
func isUnder(path, root string) bool {
	return path == root || strings.HasPrefix(path, root+"/")
}

// layerOf returns the layer of a package path that is relative to the module.
func layerOf(path string) (layer, bool) {
	var best layer
	found := false
	for _, l := range layers {
		if isUnder(path, l.path) && len(l.path) > len(best.path) {
			best, found = l, true
		}
	}
	return best, found
}

// violations returns a message for each import rule that pkg breaks. Each message names the
// package, the import and the rule.
func violations(pkg listedPackage) []string {
	path := strings.TrimPrefix(pkg.ImportPath, modulePath)
	from, ok := layerOf(path)
	if !ok {
		return []string{fmt.Sprintf("%s is in no layer: add it to this table, or move it", pkg.ImportPath)}
	}
	var found []string
	for _, imp := range pkg.Imports {
		if why := whyForbidden(from, imp); why != "" {
			found = append(found, fmt.Sprintf("%s imports %s: %s", path, imp, why))
		}
	}
	// The confined modules are also forbidden in tests. The tests of integration and bgp are
	// exempt, because they compare tidegate with the libraries themselves.
	all := slices.Concat(pkg.Imports, pkg.TestImports, pkg.XTestImports)
	if from.path == "integration" || path == "bgp" {
		all = pkg.Imports
	}
	slices.Sort(all)
	for _, imp := range slices.Compact(all) {
		for _, g := range confinedModules {
			if isUnder(imp, g.module) && !g.in(path) {
				found = append(found, fmt.Sprintf("%s imports %s: only %s does", path, imp, g.owner))
			}
		}
	}
	return found
}

// permits reports whether an entry of layer.may covers the layer path. "policy" covers only that
// layer, and "policy/..." also covers the layers below it.
func permits(may, path string) bool {
	root, all := strings.CutSuffix(may, "/...")
	return path == root || all && isUnder(path, root)
}

// whyForbidden returns the reason why the given layer may not import the package imp, or "" if it
// may.
func whyForbidden(from layer, imp string) string {
	ours, isOurs := strings.CutPrefix(imp, modulePath)
	if isOurs {
		to, ok := layerOf(ours)
		switch {
		case !ok:
			return "that is in no layer"
		case slices.Contains(helpers, to.path) && (to.pure || !from.pure):
			return ""
		case to.path == from.path, slices.Contains(from.may, anything), slices.ContainsFunc(from.may, func(may string) bool { return permits(may, to.path) }):
			return ""
		default:
			return fmt.Sprintf("%s may not import %s", from.path, to.path)
		}
	}
	if !from.pure {
		return ""
	}
	if slices.Contains(pureStandard, imp) {
		return ""
	}
	if slices.ContainsFunc(from.libraries, func(module string) bool { return isUnder(imp, module) }) {
		return ""
	}
	return fmt.Sprintf("%s is pure, and that is not on its list", from.path)
}

// findGoStatements returns the positions of the go statements in a file. They are the only way to
// start a goroutine that the import rules do not detect.
func findGoStatements(name string, src any) ([]string, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, fmt.Errorf("cannot parse %q: %w", name, err)
	}
	var found []string
	ast.Inspect(file, func(n ast.Node) bool {
		if g, ok := n.(*ast.GoStmt); ok {
			found = append(found, fset.Position(g.Go).String())
		}
		return true
	})
	return found, nil
}

// listPackages runs `go list` on the whole module.
func listPackages(t *testing.T) []listedPackage {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", "list", "-tags=root,slow",
		"-json=ImportPath,Dir,GoFiles,Imports,TestImports,XTestImports", modulePath+"...")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("cannot list packages: %v\n%s", err, stderr.String())
	}
	var pkgs []listedPackage
	dec := json.NewDecoder(strings.NewReader(string(out)))
	for {
		var pkg listedPackage
		err := dec.Decode(&pkg)
		if errors.Is(err, io.EOF) {
			return pkgs
		}
		if err != nil {
			t.Fatalf("cannot decode the list of packages: %v", err)
		}
		pkgs = append(pkgs, pkg)
	}
}

// TestImports checks every package of the module against the import rules in layers and
// confinedModules.
func TestImports(t *testing.T) {
	pkgs := listPackages(t)
	// An empty or incomplete list must not pass as free of violations.
	if !slices.ContainsFunc(pkgs, func(p listedPackage) bool { return p.ImportPath == modulePath+"bgp/flowspec" }) {
		t.Fatalf("go list returned %d packages without bgp/flowspec, want all packages of the module", len(pkgs))
	}
	for _, pkg := range pkgs {
		for _, v := range violations(pkg) {
			t.Error(v)
		}
	}
}

// dependencies returns the direct and indirect dependencies of a package of this module.
func dependencies(t *testing.T, pkg string) []string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", modulePath+pkg).Output()
	if err != nil {
		t.Fatalf("cannot list the dependencies of %s: %v", pkg, err)
	}
	list := strings.Fields(string(out))
	if !slices.Contains(list, modulePath+"api/auth") {
		t.Fatalf("the dependencies of %s lack api/auth: %q", pkg, list)
	}
	return list
}

// TestBinaryLinksNoTestCode checks that the tidegate binary depends on no test helper package, and
// on nothing below the directory integration.
func TestBinaryLinksNoTestCode(t *testing.T) {
	for _, dependency := range dependencies(t, "cmd/tidegate") {
		path, ours := strings.CutPrefix(dependency, modulePath)
		forTests := isUnder(path, "integration") || isUnder(path, "internal/testing") || strings.HasSuffix(path, "test")
		if ours && forTests {
			t.Errorf("the binary links %s, which is for tests", path)
		}
	}
}

// TestCoreImportsNoLaterStage checks that policy, controller and bgp use nothing of api, and of
// internal only the small libraries and the parsers of single values.
func TestCoreImportsNoLaterStage(t *testing.T) {
	for _, pkg := range listPackages(t) {
		top, _, _ := strings.Cut(strings.TrimPrefix(pkg.ImportPath, modulePath), "/")
		if !slices.Contains([]string{"policy", "controller", "bgp"}, top) {
			continue
		}
		for _, imp := range pkg.Imports {
			later := isUnder(imp, modulePath+"api") || isUnder(imp, modulePath+"internal")
			if later && !isUnder(imp, modulePath+"internal/lib") && imp != modulePath+"internal/config/spelling" {
				t.Errorf("%s imports %s, which is a later stage", pkg.ImportPath, imp)
			}
		}
	}
}

// TestClientLinksNoPolicyEngine checks that package api/client, which detectors import, depends
// neither on CEL nor on any policy package other than policy/ident.
func TestClientLinksNoPolicyEngine(t *testing.T) {
	for _, dependency := range dependencies(t, "api/client") {
		engine := isUnder(dependency, modulePath+"policy") && dependency != modulePath+"policy/ident"
		if engine || isUnder(dependency, "cel.dev") {
			t.Errorf("api/client links %s, and so does every detector that uses it", dependency)
		}
	}
}

// TestPurePackagesStartNoGoroutine checks that no non-test file of a pure layer contains a go
// statement.
func TestPurePackagesStartNoGoroutine(t *testing.T) {
	checked := 0
	for _, pkg := range listPackages(t) {
		l, _ := layerOf(strings.TrimPrefix(pkg.ImportPath, modulePath))
		if !l.pure {
			continue
		}
		for _, file := range pkg.GoFiles {
			found, err := findGoStatements(filepath.Join(pkg.Dir, file), nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, pos := range found {
				t.Errorf("%s: go statement in the pure layer %s, want none", pos, l.path)
			}
			checked++
		}
	}
	if checked == 0 {
		t.Error("checked no file of a pure layer, want at least one")
	}
}

// TestOnlyAllowedTopLevelFoldersExist checks that every directory at the top of the repository is
// listed in topFolders.
func TestOnlyAllowedTopLevelFoldersExist(t *testing.T) {
	entries, err := os.ReadDir("..")
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		names[e.Name()] = true
		if !slices.Contains(topFolders, e.Name()) {
			t.Errorf("%s: no such top-level folder is allowed: move it, or add it to topFolders", e.Name())
		}
	}
	if !names["bgp"] || !names["integration"] {
		t.Errorf("folders in the parent directory = %v, want bgp and integration among them, as at the top of the repository", names)
	}
}

// TestGoModHasNoReplaceExcludeOrTool checks that `go install …@latest` stays possible, which
// rejects a module with replace or exclude directives. It also forbids tool directives, so that the
// tools do not affect the versions of the product's dependencies.
func TestGoModHasNoReplaceExcludeOrTool(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "mod", "edit", "-json", filepath.Join("..", "go.mod")).Output()
	if err != nil {
		t.Fatalf("cannot read go.mod: %v", err)
	}
	var mod struct {
		Module           struct{ Path string }
		Replace, Exclude []struct{}
		Tool             []struct{}
	}
	if err := json.Unmarshal(out, &mod); err != nil {
		t.Fatal(err)
	}
	if want := strings.TrimSuffix(modulePath, "/"); mod.Module.Path != want {
		t.Errorf("module %q, want %q", mod.Module.Path, want)
	}
	if n := len(mod.Replace); n > 0 {
		t.Errorf("go.mod has %d replace directives, want none", n)
	}
	if n := len(mod.Exclude); n > 0 {
		t.Errorf("go.mod has %d exclude directives, want none", n)
	}
	if n := len(mod.Tool); n > 0 {
		t.Errorf("go.mod has %d tool directives, want none: tools are in .ci/tools.mod", n)
	}
}

// TestImportRulesDetectViolations checks that the function violations reports each kind of
// forbidden import in synthetic packages and accepts the allowed ones, and that findGoStatements
// finds a go statement.
func TestImportRulesDetectViolations(t *testing.T) {
	const (
		gobgp = "github.com/osrg/gobgp/v4/pkg/server"
		raft  = "github.com/hashicorp/raft"
		prom  = "github.com/prometheus/client_golang/prometheus"
	)
	tests := []struct {
		name string
		path string // inside the module
		imp  []string
		test []string // imports of the external tests
		want []string
	}{
		{name: "flowspec may import the pure standard library", path: "bgp/flowspec", imp: []string{"net/netip", "strconv"}},
		{
			name: "flowspec may not import another layer", path: "bgp/flowspec", imp: []string{modulePath + "bgp/wanted"},
			want: []string{"bgp/flowspec imports " + modulePath + "bgp/wanted: bgp/flowspec may not import bgp/wanted"},
		},
		{
			name: "flowspec may not import an unlisted library", path: "bgp/flowspec", imp: []string{"go4.org/netipx"},
			want: []string{"bgp/flowspec imports go4.org/netipx: bgp/flowspec is pure, and that is not on its list"},
		},
		{
			name: "a subpackage of flowspec is also pure", path: "bgp/flowspec/text", imp: []string{"os"},
			want: []string{"bgp/flowspec/text imports os: bgp/flowspec is pure, and that is not on its list"},
		},
		{name: "flowspec's tests need not be pure", path: "bgp/flowspec", test: []string{"os", "math/rand/v2"}},
		{
			name: "flowspec's tests may not import GoBGP", path: "bgp/flowspec", test: []string{gobgp},
			want: []string{"bgp/flowspec imports " + gobgp + ": only bgp/internal/session does"},
		},
		{name: "flowspectest may import math/rand", path: "internal/testing/flowspectest", imp: []string{"math/rand/v2", modulePath + "bgp/flowspec"}},
		{
			name: "flowspec may not import flowspectest", path: "bgp/flowspec", imp: []string{modulePath + "internal/testing/flowspectest"},
			want: []string{"bgp/flowspec imports " + modulePath + "internal/testing/flowspectest: bgp/flowspec may not import internal/testing/flowspectest"},
		},
		{name: "wanted may import flowspec", path: "bgp/wanted", imp: []string{modulePath + "bgp/flowspec", "time"}},
		{
			name: "wanted may not import sync", path: "bgp/wanted", imp: []string{"sync"},
			want: []string{"bgp/wanted imports sync: bgp/wanted is pure, and that is not on its list"},
		},
		{
			name: "wanted may not import net", path: "bgp/wanted", imp: []string{"net"},
			want: []string{"bgp/wanted imports net: bgp/wanted is pure, and that is not on its list"},
		},
		{name: "inventory may import its listed library", path: "policy/inventory", imp: []string{"cel.dev/cel-go/cel"}},
		{
			name: "policy may not import context, slog or rand", path: "policy", imp: []string{"context", "log/slog", "math/rand/v2"},
			want: []string{
				"policy imports context: policy is pure, and that is not on its list",
				"policy imports log/slog: policy is pure, and that is not on its list",
				"policy imports math/rand/v2: policy is pure, and that is not on its list",
			},
		},
		{
			name: "policy may not import the controller", path: "policy", imp: []string{modulePath + "controller"},
			want: []string{"policy imports " + modulePath + `controller: policy may not import controller`},
		},
		{
			name: "policy may not import Prometheus", path: "policy", imp: []string{prom},
			want: []string{"policy imports " + prom + ": policy is pure, and that is not on its list"},
		},
		{name: "the controller may import raft", path: "controller", imp: []string{raft, "os", modulePath + "policy"}},
		{name: "a subpackage of the controller may import raft", path: "controller/logstore", imp: []string{raft, "os"}},
		{
			name: "the controller may not import bgp", path: "controller", imp: []string{modulePath + "bgp"},
			want: []string{
				"controller imports " + modulePath +
					`bgp: controller may not import bgp`,
			},
		},
		{
			name: "the controller may not import the public API", path: "controller", imp: []string{modulePath + "proto/tidegate/v1"},
			want: []string{
				"controller imports " + modulePath +
					`proto/tidegate/v1: controller may not import proto/tidegate/v1`,
			},
		},
		{name: "the session package may import GoBGP", path: "bgp/internal/session", imp: []string{gobgp, modulePath + "bgp/wanted"}},
		{
			name: "other subpackages of bgp may not import GoBGP", path: "bgp/remote", imp: []string{gobgp},
			want: []string{"bgp/remote imports " + gobgp + ": only bgp/internal/session does"},
		},
		{
			name: "bgp may not import policy", path: "bgp", imp: []string{modulePath + "policy"},
			want: []string{"bgp imports " + modulePath + `policy: bgp may not import policy`},
		},
		{
			name: "api/auth may import neither bgp nor raft", path: "api/auth", imp: []string{modulePath + "bgp", raft},
			want: []string{
				"api/auth imports " + modulePath +
					`bgp: api/auth may not import bgp`,
				"api/auth imports " + raft + ": only controller does",
			},
		},
		{name: "node may import bgp, api and the controller", path: "internal/node", imp: []string{modulePath + "bgp", modulePath + "api", modulePath + "controller"}},
		{
			name: "node may not import GoBGP", path: "internal/node", imp: []string{gobgp},
			want: []string{"internal/node imports " + gobgp + ": only bgp/internal/session does"},
		},
		{name: "integration tests may import GoBGP and raft", path: "integration", test: []string{gobgp, raft}},
		{
			name: "api may not import node", path: "api", imp: []string{modulePath + "internal/node"},
			want: []string{
				"api imports " + modulePath +
					`internal/node: api may not import internal/node`,
			},
		},
		{
			name: "a package in no layer is rejected", path: "util",
			want: []string{modulePath + "util is in no layer: add it to this table, or move it"},
		},
		{
			name: "a name that only begins like a layer is in no layer", path: "policymaker",
			want: []string{modulePath + "policymaker is in no layer: add it to this table, or move it"},
		},
		{
			name: "a package in no layer may not be imported", path: "internal/node", imp: []string{modulePath + "util"},
			want: []string{"internal/node imports " + modulePath + "util: that is in no layer"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := violations(listedPackage{ImportPath: modulePath + tt.path, Imports: tt.imp, XTestImports: tt.test})
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("violations (-want +got):\n%s", diff)
			}
		})
	}
	t.Run("a go statement is found", func(t *testing.T) {
		got, err := findGoStatements("x.go", "package x\n\nfunc f() {\n\tgo f()\n}\n")
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff([]string{"x.go:4:2"}, got); diff != "" {
			t.Errorf("go statements (-want +got):\n%s", diff)
		}
	})
}
