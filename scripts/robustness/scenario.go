package robustness

import (
	"fmt"
	"math/rand/v2"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// A scenario describes one run: a new cluster, one workload, and faults that are injected one after the other.
type scenario struct {
	workload     workload
	faults       []fault
	members      int
	tinyMemory   bool
	noCompaction bool
	// Whether the links have uneven delays between the faults.
	isDistant bool
	// The store of the witness, if the members have one.
	witnessBinary string
}

type workload struct {
	name    string
	traffic traffic.Traffic
	rate    traffic.KeyValue
	// Whether its index fits into the tiny memory budget.
	hasFewKeys bool
}

var workloads = []workload{
	{"EtcdPut", traffic.EtcdPut, traffic.KeyValueHigh, true},
	{"EtcdPutDeleteLease", traffic.EtcdPutDeleteLease, traffic.KeyValueMedium, true},
	{"Kubernetes", traffic.Kubernetes, traffic.KeyValueHigh, false},
	{"KubernetesCreateDelete", traffic.KubernetesCreateDelete, traffic.KeyValueMedium, false},
}

func (s scenario) String() string {
	name := fmt.Sprintf("%s,%s,Size%d", s.workload.name, faultNames(s.faults, "-"), s.members)
	if s.tinyMemory {
		name += ",TinyMemory"
	}
	if s.isDistant {
		name += ",Distant"
	}
	return name
}

func (s scenario) profile() traffic.Profile {
	rate := s.workload.rate
	// The run waits for a number of writes around each fault instead, however long a slow machine needs for them.
	rate.MinimalQPS = 0
	watch := traffic.WatchDefault
	watch.MemberClientCount, watch.ClusterClientCount = rate.MemberClientCount, rate.ClusterClientCount
	profile := traffic.Profile{KeyValue: &rate, Watch: &watch}
	if !s.noCompaction {
		profile.Compaction = &traffic.CompactionDefault
	}
	return profile
}

// allScenarios combines every workload and memory budget with every fault, and with one series of faults.
func allScenarios(seed uint64) (all []scenario) {
	rng := rand.New(rand.NewPCG(seed, 0))
	for _, workload := range workloads {
		for _, tinyMemory := range []bool{false, true} {
			if tinyMemory && !workload.hasFewKeys {
				continue
			}
			add := func(members int, faults ...fault) {
				all = append(all, scenario{workload: workload, faults: faults, members: members, tinyMemory: tinyMemory})
			}
			add(1, killAll)
			for _, fault := range singleFaults {
				add(3, fault)
			}
			add(3, faultSeries(rng)...)
		}
	}
	return all
}

// someScenarios has every workload once. Each fault is injected once, alone or in a series; the seed decides
// which workload and memory budget it meets.
func someScenarios(seed uint64) (some []scenario) {
	rng := rand.New(rand.NewPCG(seed, 0))
	faults := shuffled(rng, singleFaults)
	series := [][]fault{faults[:1], faults[1:3], faults[3:6], append(faults[6:], pick(rng, overlappingFaults))}
	for i, workload := range shuffled(rng, workloads) {
		tinyMemory := workload.name == workloads[seed%2].name && workload.hasFewKeys
		some = append(some, scenario{workload: workload, faults: series[i], members: 3, tinyMemory: tinyMemory})
	}
	return some
}

func faultSeries(rng *rand.Rand) []fault {
	return append(shuffled(rng, singleFaults)[:3], pick(rng, overlappingFaults))
}

func pick[T any](rng *rand.Rand, items []T) T {
	return items[rng.IntN(len(items))]
}

func shuffled[T any](rng *rand.Rand, items []T) (result []T) {
	for _, i := range rng.Perm(len(items)) {
		result = append(result, items[i])
	}
	return result
}
