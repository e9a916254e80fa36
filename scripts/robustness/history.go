package robustness

import (
	"encoding/json"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
)

const expiriesFile = "expiries.json"

// A history is everything that the clients of one run have observed.
type history struct {
	reports  []report.ClientReport
	expiries []expiry
	// How often one of a pair became the sole voter. It is not saved.
	takeovers int
}

// save writes the clients' reports in the format of etcd's suite, and the expiries into a file of their own.
func (h history) save(logger *zap.Logger, dir string) error {
	saved, err := report.NewTestReport(logger, dir, nil, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(h.reports)
	if err := saved.SaveEtcdData(); err != nil {
		return err
	}
	expiries, err := json.Marshal(h.expiries)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, expiriesFile), expiries, 0o644)
}

func loadHistory(dir string) (h history, err error) {
	expiries, err := os.ReadFile(filepath.Join(dir, expiriesFile))
	if err != nil {
		return h, err
	}
	if h.reports, err = report.LoadClientReports(dir); err != nil {
		return h, err
	}
	err = json.Unmarshal(expiries, &h.expiries)
	return h, err
}
