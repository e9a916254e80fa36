# Values for the chart in deploy/control-plane/chart.
masters:
  "@each_name": "@each_address"
