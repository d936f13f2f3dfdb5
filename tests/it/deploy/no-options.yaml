# Values that turn off every optional part of the chart.
zones: none
persistence: { enabled: false }
disruptionBudget: { enabled: false }
