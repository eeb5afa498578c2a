apiVersion: 1
providers:
  - name: Evenkeel
    folder: Evenkeel
    options:
      path: /dashboards
