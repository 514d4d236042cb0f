Sequel.migration do
  change do
    create_table(:products) do
      primary_key :id
      foreign_key :parent_id, :products
      String :name, null: false, unique: true
      Integer :stock, default: 100
      column :tags, 'text[]', index: { type: :gin }
      jsonb :details
      constraint(:stock_left) { stock >= 0 }
      full_text_index :name
    end
    create_table(:orders) do
      primary_key :id, type: :Bignum
      foreign_key :product_id, :products, on_delete: :cascade, deferrable: true, index: true
      Integer :client
    end
  end
end
